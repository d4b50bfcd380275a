# The test appends the LLM budget of the guide.
domain: gateway
policies:
- {endpoint_id: paid, match: {path_prefix: /paid}, always: deny, response: {status: 402}}
- {endpoint_id: blocked, match: {path: /blocked}, always: deny}
- endpoint_id: limited
  match: [{path_prefix: /limited}, {path: /global}, {path: /local}]
  per: {user: {header: x-user}}
  sliding_window: &twice {limit: 2, window: 1d}
  fail_mode: fail_closed
- {endpoint_id: open, match: {path: /open}, per: {user: {header: x-user}}, sliding_window: *twice, fail_mode: fail_open}
- {endpoint_id: address, match: {path: /address}, per: {client: client_address}, sliding_window: *twice, fail_mode: fail_open}
- {endpoint_id: key, match: {path: /key}, per: {key: {header: x-api-key}}, sliding_window: *twice, fail_mode: fail_closed}
- {endpoint_id: running, match: {path: /running}, running: {limit: 1, for_at_most: 1h}, fail_mode: fail_closed}
- {endpoint_id: one, match: {path: /one}, running: {limit: 1, for_at_most: 1h}, fail_mode: fail_open}
- {endpoint_id: mail, match: {path: /mail}, token_bucket: {rate: 50/s, burst: 1}, max_delay: 5s, fail_mode: fail_closed}
- endpoint_id: jwt
  match: {path: /jwt}
  except: {claims: {"rôles \"x\"": admin}}
  per: {org: {jwt_claim: org.id}}
  sliding_window: *twice
  fail_mode: fail_open
- endpoint_id: login
  match: {path: /login}
  before_auth: true
  per: {client: client_address}
  cost: {response_status: [401], estimate: 1}
  sliding_window: *twice
  fail_mode: fail_closed
- endpoint_id: export # It needs the filters that no other policy does.
  match: {path: "/users/{id}", query: {format: pdf}}
  per: {user: {path_param: id}, session: {cookie: sid}}
  cost: {response_header: x-usage}
  sliding_window: *twice
  fail_mode: fail_open
