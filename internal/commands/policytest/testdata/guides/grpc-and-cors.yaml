tests:
  - name: gRPC and HTTP share a bucket, and a preflight is free
    steps:
      - {request: POST /shop.Orders/Create, claims: {sub: alice}, expect: 200}
      - {request: POST /shop.Orders/Create, claims: {sub: alice}, expect: {body: too many orders}}
      - {request: OPTIONS /orders, headers: {access-control-request-method: GET}, expect: 200}
      - {request: GET /orders, claims: {sub: alice}, expect: 429}
