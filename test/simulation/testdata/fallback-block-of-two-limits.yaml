# In an outage, the limit with counts: requests starts a block. A later denial by the other limit does not extend it.
start: 2025-12-23T18:31:20Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 500, window: 2s, block_for: 3s, fails_open: true, second: {algorithm: token_bucket, limit: 2, window: 5s, counts_requests: true}}
faults:
  - {kind: restart, at: 2.426s, for: 31.6269s}
requests:
  - {at: 2.47s, user: 2, path: /a, runs: 6.06s, status: 400}
  - {at: 2.47s, user: 2, path: /a, runs: 1.22s, status: 400, tokens: 610}
  - {at: 2.53s, user: 2, path: /a, runs: 410ms, status: 400, tokens: 130}
  - {at: 4.11s, user: 2, path: /a, runs: 5.82s, status: 400, tokens: 350}
