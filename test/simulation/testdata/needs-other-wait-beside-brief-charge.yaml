# The last request lacks one token of the first policy, while the refund of one token is on its way.
replicas: 1
redis: cluster
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, algorithm: sliding_window, limit: 10, window: 24h0m0s, fails_open: true}
  - {id: second, cost: plain, tokens: 2, algorithm: token_bucket, limit: 5, window: 24h0m0s, fails_open: true}
requests:
  - {at: 2.9539s, user: 3, path: /a, pages: 5, runs: 1ms, status: 401}
  - {at: 4.2428s, user: 3, path: /a, runs: 1ms, status: 401}
  - {at: 4.9076s, user: 3, path: /a, pages: 1, runs: 1ms, status: 200}
  - {at: 4.9082s, user: 3, path: /a, pages: 5, runs: 1ms, status: 200}
