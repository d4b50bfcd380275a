# A correct login with reset_status ends while Redis restarts. It must not count as a failure.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: login, tokens: 1, resets: true, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: restart, at: 1.5792s, for: 17.1216s}
requests:
  - {at: 1.21s, user: 3, path: /a, runs: 490ms, status: 200}
