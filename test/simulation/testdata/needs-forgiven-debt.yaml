# A report of thirty times the burst leaves a token bucket only ten times its burst in debt.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 0, algorithm: token_bucket, limit: 100, window: 1h}
requests:
  - {at: 1s, path: /a, status: 200, tokens: 3000}
  - {at: 2s, path: /a, status: 200}
