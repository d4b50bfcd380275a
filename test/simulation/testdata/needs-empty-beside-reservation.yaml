# A limit of requests is used up while a reservation is open, so the fallback limiter decides after a timeout.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, algorithm: sliding_window, limit: 1000, tokens: 200, window: 1h, fails_open: true, second: {algorithm: sliding_window, limit: 1, window: 1h, counts_requests: true}}
faults:
  - {kind: freeze, at: 3s, for: 50ms}
requests:
  - {at: 1s, path: /a, runs: 10s, status: 200, tokens: 200}
  - {at: 2s, path: /a, status: 200}
  - {at: 3.001s, path: /a, status: 200}
