tests:
  - name: both hosts share the limits
    steps:
      - {request: GET http://shop.example/slow, duration: 1s, expect: 200}
      - {request: GET http://shop.example/cart, expect: {status: 429, denied_for: concurrency_limit}}
      - {wait: 1s}
      - {request: GET http://shop.example/cart, expect: 200}
      - {request: GET http://legacy.example/cart, expect: 200}
      - {request: GET http://legacy.example/cart, expect: {denied_for: rate_limit}}
      - {request: GET http://shop.example/cart/1, client_address: 10.1.2.3, repeat: 4, expect: 200}
  - name: only the most specific Ingress applies
    steps:
      - {request: GET http://eu.shop.example/cart, repeat: 3, expect: 200}
      - {request: GET http://eu.shop.example/cart, expect: 429}
      - {request: GET http://eu.shop.example/api, repeat: 11, expect: 200}
      - {request: GET http://eu.shop.example/api, expect: 429}
      - {request: GET http://eu.shop.example/static, repeat: 20, expect: 200}
      - {request: GET http://status.shop.example/api, repeat: 20, expect: 200}
