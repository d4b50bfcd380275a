# A response uses up an hourly budget at the start of an outage of 45 s. The budget is used up when Redis is back.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 0, algorithm: sliding_window, limit: 1000, window: 1h0m0s, fails_open: true}
faults:
  - {kind: restart, at: 1s, for: 45s}
requests:
  - {at: 500ms, user: 1, path: /a, runs: 1s, status: 200, tokens: 1000}
  - {at: 55s, user: 1, path: /a, runs: 100ms, status: 200, tokens: 10}
