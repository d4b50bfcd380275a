# In an outage, a request of a fail_open and a fail_closed policy ends. The fallback limiter counts its usage for the
# first.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 0, algorithm: sliding_window, limit: 5000, window: 24h0m0s, fails_open: true}
  - {id: team.second, path: /a, cost: reported, tokens: 200, algorithm: sliding_window, limit: 5000, window: 24h0m0s}
faults:
  - {kind: refuse-writes, at: 3.9584s, for: 3.5868s}
requests:
  - {at: 3.88s, user: 1, path: /a, runs: 490ms, status: 200, tokens: 9000}
  - {at: 4.8s, user: 1, path: /b, runs: 7.26s, status: 401, tokens: 9000}
