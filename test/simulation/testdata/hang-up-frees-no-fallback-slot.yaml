# Redis allows a request whose client hangs up. That must not free the slot of another request in the fallback limiter.
start: 2026-02-27T13:59:03Z
replicas: 1
redis: cluster
cache: false
ends_go_back: true
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, running: 1, for_at_most: 10m0s, fails_open: true}
faults:
  - {kind: crash-failover, at: 1.5329s, for: 2.4026s, master: 1}
  - {kind: crash-failover, at: 5.4385s, for: 2.8284s, master: 1}
requests:
  - {at: 2.1478s, user: 2, path: /a, runs: 7.781s, status: 401}
  - {at: 3.6113s, user: 2, path: /a, hangs_up: 1.2ms, runs: 7.4646s, status: 401}
  - {at: 4.4004s, user: 2, path: /a, hangs_up: 400µs, runs: 7.8842s, status: 401}
  - {at: 5.7128s, user: 2, path: /a, hangs_up: 10.9ms, runs: 4.7ms, status: 400}
