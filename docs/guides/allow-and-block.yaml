domain: shop
policies:
  - endpoint_id: address
    except: {path: /healthz}
    per: {client: client_address}
    before_auth: true
    sliding_window: {limit: 1, window: 1h}
    fail_mode: fail_open
overrides:
  - {when: {client_address: [10.0.0.0/8]}, always: admit}
  - {when: {client_address: [203.0.113.0/24]}, always: deny}
