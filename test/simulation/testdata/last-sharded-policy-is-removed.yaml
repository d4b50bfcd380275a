# An edit removes the only policy of the history from a domain with shard_by. The files must stay valid.
start: 2037-07-16T16:07:59Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
sharded: true
policies:
  - {id: first, until: 3.6537s, cost: plain, tokens: 1, by_pages: true, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
edits:
  - {at: 3.6537s, stagger: 5ms}
requests:
  - {at: 3.77s, path: /a, pages: 900000000, status: 401}
