# One master refuses writes when a request ends. The other one must not repeat its refund.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s}
  - {id: second, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s}
faults:
  - {kind: refuse-writes, at: 94.2ms, for: 8.2406s, master: 1}
requests:
  - {at: 93ms, user: 3, path: /a, runs: 1ms, status: 200, tokens: 30}
