# A request that costs nothing ends during CLIENT PAUSE. Redis runs the refund only if its connection stays open.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s}
faults:
  - {kind: client-pause, at: 619.1ms, for: 2.2822s}
requests:
  - {at: 618.6ms, user: 3, path: /a, runs: 1ms, status: 400}
