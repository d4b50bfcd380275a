tests:
  - name: five failures block an address
    steps:
      - {request: POST /login, headers: {x-account: bob}, expect: 200}
      - {request: POST /login, headers: {x-account: bob}, response: {status: 401}, repeat: 3, expect: 401}
      - {request: GET /admin/login, rejected_by_auth: 401, repeat: 3, expect: 401}
      - {request: GET /admin/login, headers: {authorization: guess}, rejected_by_auth: 401, repeat: 2, expect: 401}
      - {request: GET /admin/login, headers: {authorization: secret}, expect: {status: 429, headers: {retry-after: 3600}}}
      - {request: POST /login, headers: {x-account: bob}, client_address: 198.51.100.1, expect: 200}
