# While their hash slot moves, the tokens and the slots of one policy are checked one by one, as if they were on two masters.
start: 2031-11-09T23:59:59Z
replicas: 1
redis: cluster
cache: false
ends_go_back: true
sharded: true
policies:
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, running: 1, for_at_most: 3s}
faults:
  - {kind: move-slots, at: 6.1161s, for: 860.1ms}
requests:
  - {at: 5.06s, user: 1, path: /a, status: 400}
  - {at: 6.12s, user: 1, path: /a, status: 400}
  - {at: 6.12s, user: 1, path: /a, status: 400}
  - {at: 6.12s, user: 1, path: /a, status: 400}
  - {at: 6.12s, user: 1, path: /a, status: 401}
