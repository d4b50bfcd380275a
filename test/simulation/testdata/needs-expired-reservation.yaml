# A login runs for more than a minute. Its estimate then counts as a failure, and causes a long wait.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 1, window: 1h}
requests:
  - {at: 1s, path: /a, runs: 70s, status: 200}
  - {at: 66s, path: /a, status: 200}
