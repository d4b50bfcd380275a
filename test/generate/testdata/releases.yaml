domain: mesh
policies:
- endpoint_id: running
  match: {hosts: [api.test], path_prefix: /rewritten/running}
  per: {tenant: {header: x-tenant}}
  running: {limit: 1, for_at_most: 1h}
  fail_mode: fail_closed
- endpoint_id: socket
  match: {path_prefix: /socket}
  per: {client: client_address}
  running: {limit: 1, for_at_most: 1h}
  fail_mode: fail_closed
- endpoint_id: refined
  match: {hosts: [api.test], path_prefix: /rewritten/refined}
  per: {tenant: {header: x-tenant}}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: refined.one
  descriptor: [{key: endpoint_id, value: refined}, {key: tenant, value: one}]
  running: {limit: 1, for_at_most: 1h}
  fail_mode: fail_closed
