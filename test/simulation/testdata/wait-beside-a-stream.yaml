# The wait is for the usage, although the older estimate of a request that still runs leaves the window first.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 30s}
requests:
  - {at: 0s, path: /a, runs: 1m0s, status: 200}
  - {at: 18s, path: /a, runs: 10ms, status: 200, tokens: 900}
  - {at: 20s, path: /a, runs: 10ms, status: 200}
