# A report finds its bucket in debt while the other master refuses writes. It must not be repeated.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 5000, window: 24h0m0s}
  - {id: second, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s}
faults:
  - {kind: refuse-writes, at: 2s, for: 1s, master: 1}
requests:
  - {at: 1s, user: 3, path: /a, runs: 500ms, status: 200, tokens: 1500}
  - {at: 1.1s, user: 3, path: /a, runs: 1.4s, status: 200, tokens: 350}
