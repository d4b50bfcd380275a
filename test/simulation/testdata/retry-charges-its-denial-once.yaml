# A request waits for a slot while another one fills its bucket. With charge: where_denied, it is charged once.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, charge: where_denied, algorithm: sliding_window, limit: 2, window: 1h}
  - {id: second, path: /a, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 1h, running: 1, for_at_most: 10m}
requests:
  - {at: 1s, path: /a, runs: 2s}
  - {at: 2s, path: /a}
  - {at: 2.001s, path: /b}
