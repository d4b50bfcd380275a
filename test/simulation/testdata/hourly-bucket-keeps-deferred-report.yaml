# A response overdraws a token bucket that refills in an hour, at the start of an outage of 45 s. The debt counts afterwards.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 0, algorithm: token_bucket, limit: 1000, window: 1h0m0s, fails_open: true}
faults:
  - {kind: restart, at: 1s, for: 45s}
requests:
  - {at: 500ms, user: 1, path: /a, runs: 1s, status: 200, tokens: 1500}
  - {at: 55s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 10}
