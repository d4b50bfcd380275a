# A denial is cached beside a policy with room, and another replica gets a refund. A second later the client is allowed.
replicas: 2
cache: true
redis: standalone
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, refunds: true, algorithm: sliding_window, limit: 1, window: 24h0m0s}
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 100, window: 24h0m0s}
requests:
  - {at: 100ms, path: /a, pages: 1, end_replica: 1, runs: 400ms, status: 200, tokens: 1}
  - {at: 300ms, path: /a, pages: 1, status: 200}
  - {at: 900ms, path: /a, pages: 1, status: 200}
  - {at: 2.5s, path: /a, pages: 1, status: 200}
