# The last request has one bucket, and arrives before the refund of a request that another master has denied.
replicas: 1
redis: cluster
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, max_cost: 3, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
  - {id: team.second, path: /a, cost: plain, tokens: 2, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
requests:
  - {at: 1.6851s, user: 1, path: /a, pages: 2, runs: 1ms, status: 200}
  - {at: 1.9179s, user: 1, path: /a, runs: 1ms, status: 401}
  - {at: 2.3184s, user: 1, path: /a, pages: 1, runs: 1ms, status: 401}
  - {at: 2.319s, user: 1, path: /b, pages: 3, runs: 1ms, status: 401}
