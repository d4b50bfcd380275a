# A bucket has room in one denial, and is used up within a second. Its blocked client is told to wait for the bucket.
start: 2030-02-27T14:45:36Z
replicas: 1
redis: standalone
cache: true
policies:
  - {id: first, cost: plain, tokens: 1, by_pages: true, min_cost: 2, algorithm: sliding_window, limit: 10, window: 24h0m0s, running: 1, for_at_most: 10m0s, block_for: 3s}
requests:
  - {at: 2.04s, user: 3, path: /a, pages: 2, status: 200}
  - {at: 2.35s, user: 3, path: /a, pages: 5, status: 200}
  - {at: 2.35s, user: 3, path: /a, pages: 2, status: 200}
  - {at: 2.38s, user: 3, path: /a, pages: 2, status: 200}
  - {at: 2.81s, user: 3, path: /a, pages: 3, status: 200}
  - {at: 3.11s, user: 3, path: /a, pages: 2, status: 200}
