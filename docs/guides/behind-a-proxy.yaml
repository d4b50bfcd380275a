domain: shop
policies:
  - endpoint_id: address
    per: {client: client_address}
    before_auth: true
    sliding_window: {limit: 100, window: 1h}
    fail_mode: fail_open
