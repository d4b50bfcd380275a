# A failed login ends while one master pauses writes. It counts once, so the fifth attempt is allowed.
replicas: 1
redis: cluster
cache: true
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
  - {id: second, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s, fails_open: true}
faults:
  - {kind: client-pause, at: 1.6927s, for: 775.3ms, master: 1}
requests:
  - {at: 10ms, user: 3, path: /a, status: 401}
  - {at: 50ms, user: 3, path: /a, status: 401}
  - {at: 90ms, user: 3, path: /a, status: 401}
  - {at: 1.96s, user: 3, path: /a, status: 401}
  - {at: 4.33s, user: 3, path: /a, status: 401}
  - {at: 4.61s, user: 3, path: /a, status: 200}
