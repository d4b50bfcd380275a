domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    match: {path_prefix: /pdftalk}
    per: {tenant: {jwt_claim: sub}}
    cost: {header: x-pages}
    sliding_window: {limit: 20, window: 60s}
    running: {limit: 3, for_at_most: 10min}
    replaces: [default]
    fail_mode: fail_closed
  - endpoint_id: resumint.tailor
    match: {path_prefix: /resumint}
    per: {tenant: {jwt_claim: sub}}
    token_bucket: {rate: 5/s, burst: 10}
    replaces: [default]
    fail_mode: fail_open
    fallback_rate_per_process: 2/s
  - endpoint_id: default   # all other paths, for all callers together
    match: {}
    token_bucket: {rate: 5/s, burst: 20}
    fail_mode: fail_closed
