# The last request lacks more than its neighbour is about to get back, so it must wait for the daily limit.
start: 2026-03-23T08:01:27Z
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, prices_from: response_metadata, algorithm: sliding_window, limit: 1000, window: 24h0m0s}
  - {id: team.second, path: /a, cost: plain, tokens: 1, algorithm: sliding_window, limit: 2, window: 10m0s}
requests:
  - {at: 230ms, user: 1, path: /a, status: 200, cached: 25}
  - {at: 230ms, user: 1, path: /a, status: 200, cached: 150, cut_off: true, done: true}
  - {at: 230ms, user: 1, path: /b, status: 200, cached: 25, cut_off: true}
  - {at: 3.25s, user: 1, path: /b, status: 200, model: small, cached: 150, cut_off: true}
  - {at: 3.25s, user: 1, path: /b, status: 200, model: free, cut_off: true}
  - {at: 4.49s, user: 1, path: /b, status: 200, model: 'free,small', cut_off: true}
  - {at: 4.49s, user: 1, path: /b, status: 200, cut_off: true}
  - {at: 8.18s, user: 1, path: /a, status: 200, model: small, cached: 25, cut_off: true}
  - {at: 8.18s, user: 1, path: /a, status: 200, cached: 150}
