# The last tokens of a token bucket are spent. The next one is back after 1.4 s, but the next cost only after 24 minutes.
start: 2028-10-19T17:37:04Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1000, algorithm: token_bucket, limit: 2000, window: 1h0m0s, rate: 2524, fails_open: true}
faults:
  - {kind: freeze, at: 7.6404s, for: 65.5ms}
requests:
  - {at: 2.34s, user: 1, path: /a, status: 401}
  - {at: 2.35s, user: 1, path: /a, status: 401}
  - {at: 7.66s, user: 1, path: /a, status: 401}

