# A timeout does not refill an empty bucket, although another policy of the request has reserved tokens.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 2, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
  - {id: third, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: client-pause, at: 7.0182s, for: 33ms}
requests:
  - {at: 2.3s, user: 2, path: /a, runs: 2.51s, status: 200}
  - {at: 2.31s, user: 2, path: /a, runs: 7.34s, status: 200}
  - {at: 3.31s, user: 2, path: /a, runs: 1.56s, status: 200}
  - {at: 7.03s, user: 2, path: /a, runs: 7.36s, status: 401}
