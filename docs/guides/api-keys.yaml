domain: shop
policies:
  - endpoint_id: customer
    match: {path_prefix: /partner}
    per: {customer: {header: x-customer}}
    sliding_window: {limit: 2, window: 1h}
    fail_mode: fail_open
  - endpoint_id: guesses
    match: {path_prefix: /partner}
    per: {client: client_address}
    before_auth: true
    cost: {response_status: [401], estimate: 1}
    sliding_window: {limit: 3, window: 1h}
    fail_mode: fail_open
