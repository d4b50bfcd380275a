# One master denies a request, and the other hangs. The request fails open, and the slow master's charge is refunded.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: plain, tokens: 2, algorithm: sliding_window, limit: 3, window: 24h0m0s, fails_open: true}
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: client-pause, at: 2s, for: 2s, master: 1}
requests:
  - {at: 500ms, user: 1, path: /a, status: 200}
  - {at: 3s, user: 1, path: /a, status: 200}
