# A sliding window counts each report in full, even beyond ten times its limit.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s, fails_open: true}
requests:
  - {at: 50ms, user: 2, path: /a, runs: 7.5s, status: 200, tokens: 9000}
  - {at: 3.28s, user: 2, path: /a, runs: 7.79s, status: 401, tokens: 9000}
