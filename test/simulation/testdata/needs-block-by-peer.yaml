# Redis charges a request that has got 503. Another replica finds the bucket empty before the refund, and blocks.
replicas: 2
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 1, window: 1h, block_for: 2h}
faults:
  - {kind: freeze, at: 1s, for: 50ms}
requests:
  - {at: 1.001s, path: /a, status: 200}
  - {at: 1.045s, path: /a, replica: 1, status: 200}
