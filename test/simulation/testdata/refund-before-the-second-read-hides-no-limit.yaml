# A refund arrives between the denial of the last request and its read, so the read finds room where there is none.
start: 2026-03-23T08:01:27Z
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, prices_from: response_metadata, algorithm: sliding_window, limit: 1000, window: 24h0m0s}
  - {id: team.second, path: /a, cost: plain, tokens: 1, algorithm: sliding_window, limit: 2, window: 10m0s}
requests:
  - {at: 230.8ms, user: 1, path: /a, runs: 1ms, status: 200, cached: 25}
  - {at: 231ms, user: 1, path: /a, runs: 1ms, status: 200, cached: 150, cut_off: true, done: true}
  - {at: 231.4ms, user: 1, path: /b, runs: 1ms, status: 200, cached: 25, cut_off: true}
  - {at: 3.2527s, user: 1, path: /b, runs: 1ms, status: 200, model: small, cached: 150, cut_off: true}
  - {at: 3.2533s, user: 1, path: /b, runs: 1ms, status: 200, model: free, cut_off: true}
  - {at: 4.4935s, user: 1, path: /b, runs: 1ms, status: 200, model: 'free,small', cut_off: true}
  - {at: 4.4939s, user: 1, path: /b, runs: 1ms, status: 200, cut_off: true}
  - {at: 8.183s, user: 1, path: /a, runs: 1ms, status: 200, model: small, cached: 25, cut_off: true}
  - {at: 8.1833s, user: 1, path: /a, runs: 1ms, status: 200, cached: 150}
