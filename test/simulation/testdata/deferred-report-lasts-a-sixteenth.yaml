# A window of 16 minutes gets a report for one minute. When Redis is back, one report is 62 s old and the other 57 s.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 0, algorithm: sliding_window, limit: 1000, window: 16m0s, fails_open: true}
faults:
  - {kind: restart, at: 1s, for: 64s}
requests:
  - {at: 2s, user: 1, path: /a, runs: 1s, status: 200, tokens: 1000}
  - {at: 7s, user: 2, path: /a, runs: 1s, status: 200, tokens: 1000}
  - {at: 1m15s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 10}
  - {at: 1m16s, user: 2, path: /a, runs: 100ms, status: 200, tokens: 10}
