# While its slot moves, a bucket is full of estimates and sent apart from its reservations. That must start no block.
replicas: 1
redis: cluster
cache: true
policies:
  - {id: second, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s, block_for: 3s, fails_open: true}
faults:
  - {kind: move-slots, at: 1.8905s, for: 448.9ms, master: 1}
  - {kind: move-slots, at: 4.3093s, for: 490.9ms}
requests:
  - {at: 600ms, user: 1, path: /a, runs: 650ms, status: 401, tokens: 130}
  - {at: 850ms, user: 1, path: /a, runs: 5.85s, status: 401}
  - {at: 1.12s, user: 1, path: /a, runs: 4.76s, status: 401, tokens: 130}
  - {at: 1.96s, user: 1, path: /a, runs: 5.28s, status: 401, tokens: 30}
  - {at: 4.34s, user: 1, path: /a, runs: 370ms, status: 200, tokens: 350}
  - {at: 4.36s, user: 1, path: /a, runs: 330ms, status: 200, tokens: 350}
