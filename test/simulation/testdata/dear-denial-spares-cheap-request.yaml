# Redis denies a cost of 5 with 3 tokens left. After a timeout, the replica must allow a cost of 1.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, algorithm: sliding_window, limit: 8, window: 24h0m0s, fails_open: true}
faults:
  - {kind: freeze, at: 3s, for: 80ms}
requests:
  - {at: 500ms, path: /a, pages: 5, status: 200}
  - {at: 1.5s, path: /a, pages: 5, status: 200}
  - {at: 3.01s, path: /a, pages: 1, status: 200}
