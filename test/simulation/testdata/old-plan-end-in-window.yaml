# A request from before a plan upgrade ends. The sliding window counts its report, although the old limit is far
# exceeded.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s, fails_open: true}
edits:
  - {at: 3.9472s, policy: first, limit: 100000, override: true}
requests:
  - {at: 2.97s, user: 3, path: /a, runs: 480ms, status: 401, tokens: 9000}
  - {at: 3.03s, user: 3, path: /a, runs: 5.34s, status: 200, tokens: 610}
  - {at: 4.17s, user: 3, path: /a, runs: 70ms, status: 401, tokens: 9000}
