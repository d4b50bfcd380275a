# Denied requests put a limit at most ten times its size in debt.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, charge: always, by_pages: true, limit: 2, window: 1h}
requests:
  - {at: 1s, path: /a, pages: 2, status: 200}
  - {at: 2s, path: /a, pages: 2, status: 200}
  - {at: 3s, path: /a, pages: 2, status: 200}
  - {at: 4s, path: /a, pages: 2, status: 200}
  - {at: 5s, path: /a, pages: 2, status: 200}
  - {at: 6s, path: /a, pages: 2, status: 200}
  - {at: 7s, path: /a, pages: 2, status: 200}
  - {at: 8s, path: /a, pages: 2, status: 200}
  - {at: 9s, path: /a, pages: 2, status: 200}
  - {at: 10s, path: /a, pages: 2, status: 200}
  - {at: 11s, path: /a, pages: 2, status: 200}
  - {at: 12s, path: /a, pages: 2, status: 200}
  - {at: 13s, path: /a, pages: 2, status: 200}
