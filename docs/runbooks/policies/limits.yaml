domain: shop
policies:
  - endpoint_id: api
    match: {path_prefix: /api}
    per: {tenant: {jwt_claim: org}}
    sliding_window: {limit: 3, window: 1h}
    fail_mode: fail_open
