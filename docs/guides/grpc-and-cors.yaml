domain: shop
policies:
  - endpoint_id: orders
    match: [{path: /shop.Orders/Create}, {path_prefix: /orders}]
    per: {user: {jwt_claim: sub}}
    sliding_window: {limit: 1, window: 1h}
    response: {body: too many orders}
    fail_mode: fail_open
