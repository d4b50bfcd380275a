# Both connections check a slow Redis after its restart. A request must not wait for all the round trips of those checks.
start: 2035-03-21T23:37:08Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 5000, window: 24h0m0s}
faults:
  - {kind: restart, at: 177.9ms, for: 440ms}
  - {kind: restart, at: 2.3398s, for: 70.8ms}
  - {kind: delay, at: 2.4016s, for: 498.1ms}
requests:
  - {at: 2.67s, user: 3, path: /a, status: 200}
