# A request that has got 503 gives back its turn, so the next two requests get the same one.
replicas: 2
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: token_bucket, limit: 1, window: 1s, max_delay: 5s}
faults:
  - {kind: freeze, at: 1s, for: 50ms}
requests:
  - {at: 900ms, path: /a, status: 200}
  - {at: 1.001s, path: /a, status: 200}
  - {at: 1.045s, path: /a, replica: 1, status: 200}
  - {at: 1.3s, path: /a, status: 200}
