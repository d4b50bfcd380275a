# The fifth request repeats a key of the quota that replaces another, so neither can stand in for the other.
start: 2030-12-30T00:25:08Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 40, window: 24h0m0s, quota: true}
  - {id: second, path: /a, replaces: first, cost: reported, tokens: 200, prices_from: response_metadata, algorithm: sliding_window, limit: 1000, window: 24h0m0s, rate: 1468, quota: true}
requests:
  - {at: 630ms, path: /a, status: 401, tokens: 30, model: large, cut_off: true}
  - {at: 2.27s, path: /a, status: 401, tokens: 200}
  - {at: 2.42s, path: /a, status: 401, tokens: 610, model: small, cached: 25, cut_off: true}
  - {at: 3.27s, path: /a, status: 200, tokens: 130, model: large, cut_off: true, done: true}
  - {at: 5.49s, path: /a, status: 401, tokens: 200, model: 'free,small', cached: 25, done: true}
  - {at: 5.58s, user: 2, path: /retired, status: 200, tokens: 350, cached: 150, cut_off: true, done: true}
