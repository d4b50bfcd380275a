# The daily limit is in debt only by reserved tokens, so the wait is that of the short limit.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 10000, window: 24h0m0s, second: {algorithm: sliding_window, limit: 3000, window: 5s}}
requests:
  - {at: 910ms, path: /a, runs: 5.67s, status: 200, tokens: 610}
  - {at: 1.4s, path: /a, runs: 6.6s, status: 200, tokens: 610}
  - {at: 4.04s, path: /a, runs: 3.22s, status: 200, tokens: 9000}
  - {at: 4.4s, path: /a, runs: 7.8s, status: 200, tokens: 30}
  - {at: 7.83s, path: /a, runs: 2.56s, status: 200, tokens: 30}
