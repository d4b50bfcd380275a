# A report is sent to a Redis that hangs for longer than the window, and counts when Redis continues.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, algorithm: sliding_window, limit: 1000, tokens: 0, window: 20s}
faults:
  - {kind: freeze, at: 1.999s, for: 40s}
requests:
  - {at: 1s, path: /a, runs: 1s, status: 200, tokens: 130}
