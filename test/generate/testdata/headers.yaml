domain: mesh
policies:
- endpoint_id: usage
  match: {hosts: [api.test], path_prefix: /rewritten/usage}
  per: {tenant: {header: x-tenant}}
  cost: {response_header: x-used}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: refund
  match: {hosts: [api.test], path_prefix: /rewritten/refund}
  per: {tenant: {header: x-tenant}}
  cost: {header: x-pages, refund_header: x-used}
  min_cost: 0
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
