domain: shop
policies:
  - endpoint_id: login
    match:
      - {path: /login, methods: [POST]}
      - {path: /admin/login, headers: {authorization: {wildcard: "*"}}}
    before_auth: true
    per: {client: client_address}
    cost: {response_status: [401, 403], estimate: 1}
    sliding_window: {limit: 5, window: 10min}
    block_for: 1h
    response: {headers: false}
    fail_mode: fail_closed
  - endpoint_id: account
    match: {path: /login, methods: [POST]}
    before_auth: true
    per: {account: {header: x-account, ignore_case: true, if_missing: skip}}
    cost: {response_status: [401, 403], estimate: 1, reset_status: [200, 302]}
    sliding_window: {limit: 100, window: 1h}
    response: {headers: false}
    fail_mode: fail_closed
