# A request that costs nothing ends while its master pauses writes for twelve seconds. Its estimate is refunded.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: second, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s, fails_open: true}
faults:
  - {kind: client-pause, at: 3.9085s, for: 11.678s, master: 1}
requests:
  - {at: 1.98s, user: 1, path: /a, runs: 7.02s, status: 401}
