tests:
  - name: each address has a bucket
    steps:
      - {request: GET /, client_address: 203.0.113.7, expect: {headers: {x-ratelimit-remaining: 99}}}
      - {request: GET /, client_address: 203.0.113.7, expect: {headers: {x-ratelimit-remaining: 98}}}
      - {request: GET /, client_address: 192.0.2.1, headers: {x-forwarded-for: 203.0.113.7}, expect: {headers: {x-ratelimit-remaining: 99}}}
