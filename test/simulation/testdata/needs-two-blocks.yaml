# Two buckets with block_for are in different hash slots. One is charged briefly for a request that the other denies.
replicas: 1
redis: cluster
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 2, window: 1h, block_for: 1h}
  - {id: second, path: /a, cost: plain, tokens: 1, algorithm: sliding_window, limit: 1, window: 1h, block_for: 1h}
requests:
  - {at: 1s, path: /a, status: 200}
  - {at: 2s, path: /a, status: 200}
  - {at: 2.0002s, path: /b, status: 200}
