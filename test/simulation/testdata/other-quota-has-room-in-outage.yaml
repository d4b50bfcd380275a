# In an outage, one quota is full of running estimates. The other has room, so the request is allowed.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s, fails_open: true, quota: true}
  - {id: second, cost: reported, tokens: 200, algorithm: sliding_window, limit: 5000, window: 24h0m0s, fails_open: true, quota: true}
faults:
  - {kind: drop-before, at: 2.6332s, for: 959.3ms, master: 1}
  - {kind: drop-before, at: 4.7418s, for: 30.6ms, master: 1}
requests:
  - {at: 2.6339s, user: 1, path: /a, runs: 7.5753s, status: 200}
  - {at: 2.634s, user: 1, path: /a, runs: 7.1932s, status: 200}
  - {at: 2.634s, user: 1, path: /a, runs: 7.7112s, status: 200}
  - {at: 4.7421s, user: 1, path: /a, runs: 7.3301s, status: 200}
  - {at: 4.7422s, user: 1, path: /a, runs: 7.713s, status: 200}
  - {at: 4.7425s, user: 1, path: /a, runs: 7.8785s, status: 200}
