tests:
  - name: a request without the key is denied
    steps:
      - {request: GET /, headers: {x-client-id: a}, expect: 200}
      - {request: GET /, headers: {x-client-ip: 192.0.2.1}, expect: 429}
