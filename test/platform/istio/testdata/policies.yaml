domain: mesh
policies:
  - endpoint_id: tenant
    match: {path_prefix: /tenant}
    per: {tenant: {header: x-tenant}}
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_closed
  - endpoint_id: address
    match: {path_prefix: /address}
    per: {address: client_address}
    before_auth: false
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_closed
  - endpoint_id: claim
    match: {path_prefix: /claim}
    per: {org: {jwt_claim: org}}
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_closed
  - endpoint_id: login
    match: {path_prefix: /login}
    per: {address: client_address}
    before_auth: true
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_closed
  # The RequestAuthentication sets this header, and removes the client's.
  - endpoint_id: verified
    match: {path_prefix: /verified}
    per: {org: {header: x-org, if_missing: share}}
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_open
  - endpoint_id: usage
    match: {path_prefix: /usage}
    per: {tenant: {header: x-tenant}}
    cost: {response_header: x-used}
    sliding_window: {limit: 100, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: open
    match: {path_prefix: /open}
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_open
    fallback_rate_per_process: 1/h
  - endpoint_id: running
    match: {path_prefix: /running}
    per: {tenant: {header: x-tenant}}
    running: {limit: 1, for_at_most: 10min}
    fail_mode: fail_closed
  - endpoint_id: paid
    match: {path_prefix: /paid}
    always: deny
    response: {status: 402}
  # These match the calls to the service, so every scenario with sidecars fails if those of the service enforce them.
  - endpoint_id: service
    match: {hosts: [ratelimit]}
    token_bucket: {rate: 1/h, burst: 1}
    fail_mode: fail_closed
  - endpoint_id: service.early
    match: {hosts: [ratelimit]}
    before_auth: true
    token_bucket: {rate: 1/h, burst: 1}
    fail_mode: fail_closed
