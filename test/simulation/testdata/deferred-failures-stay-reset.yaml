# Six failed logins in an outage are each followed by a good one. They must not block the account afterwards.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: login, tokens: 1, resets: true, algorithm: sliding_window, limit: 5, window: 24h0m0s, block_for: 1h0m0s, fails_open: true}
faults:
  - {kind: restart, at: 1s, for: 30s}
requests:
  - {at: 2s, user: 1, path: /a, status: 401}
  - {at: 3s, user: 1, path: /a, status: 200}
  - {at: 4s, user: 1, path: /a, status: 401}
  - {at: 5s, user: 1, path: /a, status: 200}
  - {at: 6s, user: 1, path: /a, status: 401}
  - {at: 7s, user: 1, path: /a, status: 200}
  - {at: 8s, user: 1, path: /a, status: 401}
  - {at: 9s, user: 1, path: /a, status: 200}
  - {at: 10s, user: 1, path: /a, status: 401}
  - {at: 11s, user: 1, path: /a, status: 200}
  - {at: 12s, user: 1, path: /a, status: 401}
  - {at: 13s, user: 1, path: /a, status: 200}
  - {at: 35s, user: 1, path: /a, status: 200}
