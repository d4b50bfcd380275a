domain: shop
teams:
  - {directory: pdftalk, match: {path_prefix: /ocr}, if_invalid: deny}
  - {directory: search, match: {path_prefix: /search}, if_invalid: skip}
policies:
  - endpoint_id: address
    per: {client: client_address}
    before_auth: false
    sliding_window: {limit: 100, window: 1h}
    fail_mode: fail_open
