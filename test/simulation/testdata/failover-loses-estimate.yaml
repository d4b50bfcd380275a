# A failover loses an estimate. Its refund comes off a later charge, and so on, but only one request more than the limit
# runs.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: crash-failover, at: 895.2ms, for: 39.1ms, lag: 500ms}
requests:
  - {at: 730ms, path: /a, runs: 7.37s, status: 200}
  - {at: 1.01s, path: /a, runs: 7.45s, status: 200}
  - {at: 8.16s, path: /a, runs: 7.71s, status: 200}
  - {at: 8.17s, path: /a, runs: 7.98s, status: 200}
  - {at: 8.59s, path: /a, runs: 7.49s, status: 200}
  - {at: 8.68s, path: /a, runs: 7.39s, status: 200}
  - {at: 9.21s, path: /a, runs: 7.91s, status: 200}
  - {at: 9.29s, path: /a, runs: 7.98s, status: 200}
