# Redis loses a reservation. Its end closes that of a later login, whose estimate then causes a long wait.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 1, window: 1h}
faults:
  - {kind: restart-empty, at: 1.2s, for: 100ms}
requests:
  - {at: 1s, path: /a, runs: 2.5s, status: 401}
  - {at: 3s, path: /a, runs: 10s, status: 200}
  - {at: 4s, path: /a, status: 200}
