# A client uses 60 % of a rate through an outage. Its daily budget gets all reports, and the rate must start no block.
# The first request has a reservation, and ends in the outage.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 50, algorithm: token_bucket, limit: 1000, window: 10s, block_for: 1h0m0s, fails_open: true, second: {algorithm: sliding_window, limit: 100000, window: 24h0m0s}}
faults:
  - {kind: restart, at: 1s, for: 40s}
requests:
  - {at: 500ms, user: 1, path: /a, runs: 1s, status: 200, tokens: 180}
  - {at: 4s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 7s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 10s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 13s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 16s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 19s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 22s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 25s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 28s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 31s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 34s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 37s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 40s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 43s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 46s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
  - {at: 49s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 180}
