# The connection breaks after Redis has run a report, so the report is sent again and counts twice.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, algorithm: sliding_window, limit: 1000, tokens: 0, window: 1h}
faults:
  - {kind: drop-after, at: 1.999s, for: 3ms}
requests:
  - {at: 1s, path: /a, runs: 1s, status: 200, tokens: 130}
