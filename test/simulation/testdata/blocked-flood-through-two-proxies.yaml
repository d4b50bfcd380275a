# A cached block answers a flood, also if one of its requests passes a proxy that cannot delay it.
start: 2028-12-30T15:50:04Z
replicas: 1
redis: standalone
cache: true
ends_go_back: true
sharded: true
policies:
  - {id: first, cost: plain, tokens: 2, algorithm: token_bucket, limit: 2, window: 1s, block_for: 3s, max_delay: 20s}
edits:
  - {at: 3.6398s}
requests:
  - {at: 416ms, path: /a, runs: 1ms, status: 401}
  - {at: 416ms, path: /a, runs: 1ms, status: 401}
  - {at: 416ms, path: /a, runs: 1ms, status: 401}
  - {at: 416.2ms, path: /a, cannot_wait: true, runs: 1ms, status: 401}
  - {at: 416.6ms, path: /a, runs: 1ms, status: 401}
  - {at: 2.7617s, path: /a, runs: 1ms, status: 400}
  - {at: 2.7622s, path: /a, cannot_wait: true, runs: 1ms, status: 401}
