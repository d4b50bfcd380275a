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
    response: {headers: false}    # Customers read their own limit in x-ratelimit-remaining, and not this one.
    fail_mode: fail_open
overrides:
  - {policy: customer, when: {customer: [globex, initech]}, limits: {customer: 100000}}    # a plan
  - {policy: customer, when: {customer: initech}, limits: {customer: 250000}}              # one customer
