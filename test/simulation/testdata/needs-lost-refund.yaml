# The connection breaks before Redis has run a refund, and the refund is not repeated.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, algorithm: sliding_window, limit: 1000, tokens: 200, window: 1h}
faults:
  - {kind: drop-before, at: 1.999s, for: 3ms}
requests:
  - {at: 1s, path: /a, runs: 1s, status: 200}
