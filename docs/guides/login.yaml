domain: shop
policies:
  - endpoint_id: login
    match:
      - {path: /login, methods: [POST]}
      - {path: /admin/login}
    before_auth: true
    per: {client: client_address}
    cost: {response_status: [401, 403], estimate: 1}
    sliding_window: {limit: 5, window: 10min}
    block_for: 1h
    response: {headers: false}
    fail_mode: fail_closed
