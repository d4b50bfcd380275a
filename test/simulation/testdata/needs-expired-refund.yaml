# Redis is down for more than ten minutes, so the refund of an estimate is given up.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, algorithm: sliding_window, limit: 1000, tokens: 200, window: 24h}
faults:
  - {kind: restart, at: 2s, for: 10m30s}
requests:
  - {at: 1s, path: /a, runs: 2s, status: 200}
