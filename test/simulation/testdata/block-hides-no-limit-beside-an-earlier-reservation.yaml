# The only open reservation is from the day before, so the client must wait for longer than its block.
start: 2035-10-28T18:14:59Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 500, prices_from: response_header, algorithm: fixed_window, limit: 1000, window: 24h0m0s, zone: Asia/Kathmandu, block_for: 1h0m0s, fails_open: true}
requests:
  - {at: 810ms, path: /a, status: 400, model: small, cached: 25, loses_end: true}
  - {at: 1.07s, path: /a, status: 401, tokens: 200, model: small, cached: 150, cut_off: true}
  - {at: 1.07s, path: /a, status: 400, tokens: 350, lacks_tokens: true, model: small, cached: 25}
  - {at: 1.99s, path: /a, status: 400, lacks_tokens: true, model: free, cut_off: true, done: true}
  - {at: 2.72s, path: /a, status: 400, tokens: 1500, model: 'free,small', cut_off: true}
  - {at: 4.48s, path: /a, status: 400, tokens: 30, model: small, cached: 150, cut_off: true, loses_end: true}
