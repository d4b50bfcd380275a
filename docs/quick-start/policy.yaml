domain: shop
policies:
  - endpoint_id: ocr
    match: {path_prefix: /ocr}
    per: {client: client_address}          # or a JWT claim, a header, a part of the path
    token_bucket: {rate: 10/min, burst: 5}
    fail_mode: fail_open                   # without Redis, each replica enforces this limit alone
