# Redis denies a cost of 3, and then one of 5. After a timeout, the replica must still deny a cost of 3.
start: 2030-02-27T16:07:44Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
sharded: true
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, min_cost: 2, algorithm: sliding_window, limit: 20, window: 24h0m0s, rate: 26, fails_open: true}
faults:
  - {kind: freeze, at: 7.0573s, for: 83.2ms}
requests:
  - {at: 770ms, user: 3, path: /a, pages: 5, status: 200}
  - {at: 890ms, user: 3, path: /a, pages: 5, status: 200}
  - {at: 890ms, user: 3, path: /a, pages: 5, status: 200}
  - {at: 1.75s, user: 3, path: /a, status: 200}
  - {at: 1.77s, user: 3, path: /a, pages: 2, status: 200}
  - {at: 6.5s, user: 3, path: /a, pages: 3, status: 200}
  - {at: 6.92s, user: 3, path: /a, pages: 5, status: 200}
  - {at: 7.06s, user: 3, path: /a, pages: 3, status: 200}
