domain: mesh
policies:
- endpoint_id: closed
  match: {path_prefix: /closed}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
