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
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_closed
  - endpoint_id: claim
    match: {path_prefix: /claim}
    per: {org: {jwt_claim: org}}
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_closed
  - endpoint_id: caller
    match: {path_prefix: /caller}
    per: {caller: mtls_identity}
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_closed
  - endpoint_id: open
    match: {path_prefix: /open}
    token_bucket: {rate: 1/h, burst: 4}
    fail_mode: fail_open
    fallback_rate_per_process: 1/h
  - endpoint_id: running
    match: {path_prefix: /running}
    running: {limit: 1, for_at_most: 10min}
    fail_mode: fail_closed
  # This also matches gRPC calls, so every scenario with sidecars fails if those of the service enforce it.
  - endpoint_id: post
    match: {methods: [POST]}
    token_bucket: {rate: 1/h, burst: 1}
    fail_mode: fail_closed
