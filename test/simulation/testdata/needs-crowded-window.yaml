# A hot key has prefetched tokens, so a large cost right after them also counts for up to 50 ms longer.
replicas: 1
redis: standalone
cache: true
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, by_pages: true, limit: 100, window: 2s}
requests:
  - {at: 1.00s, path: /a, pages: 1, status: 200}
  - {at: 1.01s, path: /a, pages: 1, status: 200}
  - {at: 1.02s, path: /a, pages: 1, status: 200}
  - {at: 1.03s, path: /a, pages: 1, status: 200}
  - {at: 1.04s, path: /a, pages: 1, status: 200}
  - {at: 1.05s, path: /a, pages: 1, status: 200}
  - {at: 1.06s, path: /a, pages: 1, status: 200}
  - {at: 1.07s, path: /a, pages: 1, status: 200}
  - {at: 1.08s, path: /a, pages: 1, status: 200}
  - {at: 1.085s, path: /a, pages: 80, status: 200}
  - {at: 3.1s, path: /a, pages: 80, status: 200}
