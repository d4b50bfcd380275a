tests:
  - name: customers and guesses are limited apart
    steps:
      - {request: GET /partner, headers: {x-customer: acme}, repeat: 2, expect: 200}
      - {request: GET /partner, headers: {x-customer: acme}, expect: {status: 429, policy: customer}}
      - {request: GET /partner, headers: {x-customer: globex}, expect: 200}
      - {request: GET /partner, rejected_by_auth: 401, repeat: 3, expect: 401}
      - {request: GET /partner, rejected_by_auth: 401, expect: {status: 429, policy: guesses}}
