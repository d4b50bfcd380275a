# The fallback limiter keeps running: 3 although the policy also has an estimate.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, running: 3, for_at_most: 3s, fails_open: true}
faults:
  - {kind: restart, at: 1.5792s, for: 17.1216s}
requests:
  - {at: 2.82s, path: /a, runs: 400ms, status: 200}
  - {at: 2.82s, path: /a, runs: 70ms, status: 200}
  - {at: 3.16s, path: /a, runs: 120ms, status: 200}
  - {at: 3.2s, path: /a, runs: 450ms, status: 200}
  - {at: 3.2s, path: /a, runs: 420ms, status: 200}
