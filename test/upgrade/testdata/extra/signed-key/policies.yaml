domain: shop
policies:
  - {endpoint_id: anonymous, per: {client: client_address}, sliding_window: {limit: 100, window: 1h}, fail_mode: fail_closed}
  - endpoint_id: signed
    per: {key: {header: authorization, if_missing: skip}}
    replaces: [anonymous]
    sliding_window: {limit: 100, window: 1h}
    fail_mode: fail_open
