# While its slot moves, a bucket is denied apart from its reservations. The next request must not be told to wait a day.
replicas: 1
redis: cluster
cache: true
policies:
  - {id: second, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s}
faults:
  - {kind: move-slots, at: 182.4ms, for: 3.0574s}
requests:
  - {at: 180ms, user: 2, path: /a, runs: 1.55s, status: 200, tokens: 610}
  - {at: 390ms, user: 2, path: /a, runs: 5.5s, status: 200, tokens: 610}
  - {at: 2.01s, user: 2, path: /a, runs: 7.99s, status: 200}
  - {at: 2.3s, user: 2, path: /a, runs: 1.84s, status: 200, tokens: 30}
