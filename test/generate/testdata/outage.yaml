domain: mesh
policies:
- endpoint_id: closed
  match: {path_prefix: /closed}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: open
  match: {path_prefix: /open}
  per: {tenant: {header: x-tenant}}
  sliding_window: {limit: 2, window: 1d}
  fail_mode: fail_open
- endpoint_id: probes
  match: {headers: {x-probe: "yes"}}
  replaces: [closed, open]
  always: admit
- endpoint_id: healthz
  match: {path: /closed/healthz}
  replaces: [closed]
  always: admit
- endpoint_id: rate
  match: {path_prefix: /rate}
  per: {tenant: {header: x-tenant}}
  fallback_rate_per_process: 1/h
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_open
- endpoint_id: address
  match: {path_prefix: /address}
  per: {client: client_address}
  sliding_window: {limit: 1, window: 1d}
  fail_mode: fail_open
- endpoint_id: claim
  match: {path_prefix: /claim}
  per: {tenant: {jwt_claim: org}}
  sliding_window: {limit: 1, window: 1d}
  fail_mode: fail_open
- endpoint_id: several
  match: {path_prefix: /several}
  per: {tenant: {header: x-tenant}}
  cost: {header: x-pages}
  limits:
  - fixed_window: {limit: 10, window: 1mo}
  - {token_bucket: {rate: 1/h, burst: 3}, counts: requests}
  fail_mode: fail_open
- endpoint_id: cost
  match: {path_prefix: /cost}
  per: {tenant: {header: x-tenant}}
  cost: {header: x-pages}
  min_cost: 4
  max_cost: 6
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_open
- endpoint_id: zero
  match: {path_prefix: /zero}
  sliding_window: {limit: 0, window: 1d}
  fail_mode: fail_open
- endpoint_id: zero-rate
  match: {path_prefix: /zero-rate}
  fallback_rate_per_process: 5/s
  sliding_window: {limit: 0, window: 1d}
  fail_mode: fail_open
- endpoint_id: fast
  match: {path_prefix: /fast}
  token_bucket: {rate: 100000/s, burst: 10}
  fail_mode: fail_open
- endpoint_id: shadow
  match: {path_prefix: /shadow}
  shadow: true
  sliding_window: {limit: 1, window: 1d}
  fail_mode: fail_closed
- endpoint_id: skip
  match: {path_prefix: /claim-skip}
  per: {tenant: {jwt_claim: org, if_missing: skip}}
  sliding_window: {limit: 1, window: 1d}
  fail_mode: fail_open
