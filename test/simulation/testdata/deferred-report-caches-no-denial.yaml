# A deferred report finds the bucket full of estimates. The next request lacks only those, so it must not be told to wait a
# day.
replicas: 1
redis: standalone
cache: true
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: freeze, at: 3.2574s, for: 3.2635s}
requests:
  - {at: 360ms, user: 3, path: /a, runs: 3.98s, status: 400}
  - {at: 1.66s, user: 2, path: /b, runs: 7.5s, status: 400}
  - {at: 1.67s, user: 2, path: /a, runs: 7.48s, status: 400}
  - {at: 2s, user: 2, path: /b, runs: 5.73s, status: 401}
  - {at: 2.13s, user: 2, path: /a, runs: 7.21s, status: 400}
  - {at: 3.23s, user: 2, path: /b, runs: 7.74s, status: 400}
  - {at: 5.29s, user: 2, path: /b, status: 401}
  - {at: 6.58s, user: 2, path: /b, runs: 7.21s, status: 400}
