# During a block, the limit asks for a wait of just block_for. That starts no new block.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, algorithm: token_bucket, limit: 5, window: 15s, block_for: 3s}
requests:
  - {at: 10ms, path: /a, pages: 5, status: 200}
  - {at: 1.5s, path: /a, pages: 1, status: 200}
  - {at: 3.5s, path: /a, pages: 2, status: 200}
  - {at: 4.7s, path: /a, pages: 1, status: 200}
