# A client uses 60 % of a window through an outage. The old reports must not fill the window when Redis is back.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 0, algorithm: sliding_window, limit: 1000, window: 30s, fails_open: true}
faults:
  - {kind: restart, at: 1s, for: 28s}
requests:
  - {at: 2s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 5s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 8s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 11s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 14s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 17s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 20s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 23s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 26s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 29s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 32s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 35s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 38s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 41s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 44s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 47s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 50s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 53s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 56s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
  - {at: 59s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 60}
