# A limit that counts requests denies a cost of 2. After a timeout, the replica must deny a cost of 1 too.
start: 2029-03-14T07:16:48Z
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, max_cost: 3, algorithm: sliding_window, limit: 10, window: 24h0m0s, fails_open: true, second: {algorithm: token_bucket, limit: 2, window: 1m0s, counts_requests: true}}
faults:
  - {kind: freeze, at: 2.3501s, for: 27.5ms, master: 1}
requests:
  - {at: 390ms, user: 2, path: /a, pages: 2, status: 200}
  - {at: 400ms, user: 2, path: /a, pages: 3, status: 200}
  - {at: 2.04s, user: 2, path: /a, pages: 2, status: 200}
  - {at: 2.35s, user: 2, path: /a, pages: 1, status: 200}
