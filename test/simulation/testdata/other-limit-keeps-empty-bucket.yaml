# The limit of requests is used up. Redis then denies a cost of 5 by the other limit, which has 3 left. After a timeout,
# the replica must still deny a cost of 1.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, algorithm: sliding_window, limit: 9, window: 24h0m0s, fails_open: true, second: {algorithm: sliding_window, limit: 2, window: 1m0s, counts_requests: true}}
faults:
  - {kind: freeze, at: 3s, for: 80ms}
requests:
  - {at: 500ms, path: /a, pages: 1, status: 200}
  - {at: 1s, path: /a, pages: 5, status: 200}
  - {at: 2s, path: /a, pages: 5, status: 200}
  - {at: 3.01s, path: /a, pages: 1, status: 200}
