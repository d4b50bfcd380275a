domain: shop
tests:
  - name: the early stage counts what authentication or a later policy rejects
    domain: staged
    steps:
      - {request: GET /api, rejected_by_auth: 401, expect: {status: 401, policies: [address, ban]}}
      - {request: GET /api, claims: {sub: a}, expect: {status: 200, policies: [address, ban, user]}}
      - {request: GET /api, claims: {sub: a}, expect: {status: 429, policy: user}}
      - {request: GET /, expect: {headers: {x-ratelimit-remaining: 96}}}
  - name: the early stage sees no claims
    domain: staged
    steps:
      - {request: GET /, claims: {sub: mallory}, expect: {denied_for: denylist}}
      - {request: GET /, expect: {headers: {x-ratelimit-remaining: 98}}}
  - name: a ban counts later denials, and its block outlasts the window
    domain: staged
    steps:
      - {request: GET /api, repeat: 2, expect: {status: 429, policy: user, denied_for: missing_key}}
      - {request: GET /, expect: {status: 403, policy: ban}}
      - {wait: 59min}
      - {request: GET /, expect: {denied_for: block_for, headers: {retry-after: 60}}}
      - {wait: 1min}
      - {request: GET /, expect: 200}
  - name: the fallback limiter has its own buckets, and Redis keeps its data
    steps:
      - {request: GET /open, repeat: 2, expect: 200}
      - {redis: down}
      - {request: GET /open, expect: {status: 200, shadow_denied: [], headers: {x-ratelimit-limit: null}}}
      - {request: GET /open, expect: {status: 200, shadow_denied: [trial]}}
      - {request: GET /open, expect: {status: 429, policy: open, denied_for: fallback_limiter}}
      - {redis: up}
      - {request: GET /open, expect: {denied_for: rate_limit}}
      - {redis: down}
      - {wait: 2h}
      - {request: GET /open, expect: 200}
  - name: a fallback rate refills on the fake clock
    steps:
      - {redis: down}
      - {request: GET /rate, repeat: 2, expect: 200}
      - {request: GET /rate, expect: 429}
      - {wait: 500ms}
      - {request: GET /rate, expect: 200}
      - {request: GET /rate, expect: 429}
  - name: a slot that ends in an outage is released afterwards
    steps:
      - {request: GET /slots, duration: 1min, expect: 200}
      - {wait: 59s}
      - {request: GET /slots, expect: {denied_for: concurrency_limit, headers: {retry-after: 1}}}
      - {redis: down}
      - {wait: 1s}
      - {request: GET /slots, expect: {status: 503, policy: slots, denied_for: fail_closed}}
      - {redis: up}
      - {request: GET /slots, repeat: 2, expect: 200}
  - name: a usage report waits ten minutes for Redis
    steps:
      - {redis: down}
      - {request: GET /chat, response: {headers: {x-tokens: 30}}}
      - {wait: 2min}
      - {request: GET /chat, response: {headers: {x-tokens: 20}}}
      - {wait: 9min}
      - {redis: up}
      - {request: GET /chat, expect: {headers: {x-ratelimit-remaining: 80}}}
  - name: a burst waits in the queue
    steps:
      - {request: GET /queue, repeat: 2, expect: {status: 200, delay: 0s}}
      - {request: GET /queue, expect: {status: 200, delay: 1s}}
      - {request: GET /queue, expect: {status: 200, delay: 2s}}
      - {request: GET /queue, expect: {status: 200, delay: 3s}}
      - {request: GET /queue, expect: {status: 429, headers: {retry-after: 1}}}
  - name: a request holds its slot while it waits
    steps:
      - {request: GET /queue/slot, repeat: 3, expect: 200}
      - {request: GET /slots, expect: 429}
      - {wait: 1s}
      - {request: GET /slots, expect: 200}
  - name: a success resets the failures
    steps:
      - {request: POST /login, response: {status: 401}, expect: 401}
      - {request: POST /login, expect: 200}
      - {request: POST /login, response: {headers: {grpc-status: 16}}, repeat: 2, expect: 200}
      - {request: POST /login, expect: 429}
  - name: an override expires by the date of the test
    date: 2020-01-09
    steps:
      - {request: GET /monthly, headers: {x-tenant: acme}, repeat: 2, expect: 200}
      - {wait: 1d}
      - {request: GET /monthly, headers: {x-tenant: acme}, expect: 402}
  - name: a month ends at local midnight
    date: 2040-07-31T23:59:00-04:00
    steps:
      - &monthly {request: GET /monthly, headers: {x-tenant: a}, expect: 200}
      - {<<: *monthly, expect: {status: 402, body: pay, headers: {retry-after: 60, link: /plans}}}
      - {wait: 1min}
      - *monthly
  - name: claims, metadata and the certificate give keys
    steps:
      - &keys {request: GET /keys, claims: {org: {id: 7}, roles: [dev, admin]}, metadata: {"auth:plan": a}, mtls_identity: a, expect: 200}
      - {<<: *keys, expect: {denied_for: rate_limit}}
      - {<<: *keys, claims: {org: {id: 007}, roles: admin}}
      - {<<: *keys, metadata: {"auth:plan": b}}
      - {<<: *keys, mtls_identity: b}
