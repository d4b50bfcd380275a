# An edit puts a huge limit first, while the block is cached. The last request skips its bucket, and must not be shown
# that limit, although its number is less than the microtokens of the other.
replicas: 1
redis: standalone
cache: true
policies:
  - {id: first, cost: plain, tokens: 1000, algorithm: token_bucket, limit: 1000, window: 1m0s, block_for: 1h0m0s}
edits:
  - {at: 2.5s, policy: first, reorders: true}
requests:
  - {at: 500ms, path: /a, status: 200}
  - {at: 1s, path: /a, status: 200}
  - {at: 2.48s, path: /a, status: 200}
  - {at: 2.52s, path: /a, status: 200}
