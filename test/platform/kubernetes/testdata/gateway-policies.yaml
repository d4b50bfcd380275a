domain: gateway
policies:
- {endpoint_id: once, per: {tenant: {header: x-tenant, if_missing: skip}}, sliding_window: {limit: 1, window: 1d}, fail_mode: fail_open}
- {endpoint_id: closed, match: {path: /closed}, running: {limit: 9, for_at_most: 1min}, fail_mode: fail_closed}
- {endpoint_id: blocked, match: {path: /blocked-before}, always: deny}
- endpoint_id: address
  match: {path: /address}
  before_auth: true
  per: {client: client_address}
  sliding_window: {limit: 3, window: 1d}
  fail_mode: fail_open
