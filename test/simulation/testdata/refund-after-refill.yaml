# A token bucket takes the refund of an estimate that it has already regained, and exceeds its burst by no more than
# that. With -without refund-after-refill, this history fails.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: login, tokens: 1, algorithm: token_bucket, limit: 5, window: 5s}
requests:
  - {at: 110ms, user: 3, path: /a, runs: 7.54s, status: 200}
  - {at: 6.98s, user: 3, path: /a, runs: 7.85s, status: 200}
  - {at: 7.52s, user: 3, path: /a, runs: 7.34s, status: 200}
  - {at: 7.53s, user: 3, path: /a, runs: 7.27s, status: 200}
  - {at: 7.6s, user: 3, path: /a, runs: 7.71s, status: 200}
  - {at: 7.67s, user: 3, path: /a, runs: 7.88s, status: 200}
  - {at: 7.69s, user: 3, path: /a, runs: 7.91s, status: 200}
