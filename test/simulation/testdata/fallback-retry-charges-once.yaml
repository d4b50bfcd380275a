# The fallback limiter checks a request without a slot several times, and charge: always counts that request once.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, charge: always, algorithm: sliding_window, limit: 3, window: 1h, running: 1, for_at_most: 10m, fails_open: true}
faults:
  - {kind: restart, at: 1s, for: 5s}
requests:
  - {at: 2s, path: /a, runs: 1s}
  - {at: 2.5s, path: /a}
  - {at: 4s, path: /a}
  - {at: 5s, path: /a}
