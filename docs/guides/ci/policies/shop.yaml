domain: shop
policies:
  - endpoint_id: ocr
    match: {path_prefix: /ocr}
    per: {client: client_address}
    before_auth: false   # requests that authentication rejects do not count
    sliding_window: {limit: 100, window: 1h}
    fail_mode: fail_closed
