# One master hangs when a request ends, and runs the report later. It must not be repeated.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s, fails_open: true}
  - {id: third, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: freeze, at: 8.3181s, for: 6.1843s}
requests:
  - {at: 7.89s, path: /a, runs: 470ms, status: 400, tokens: 610}
