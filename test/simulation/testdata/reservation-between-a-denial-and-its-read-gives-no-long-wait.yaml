# Another request reserves tokens after a denial, and before the read that finds its cause. They are no usage.
start: 2037-03-30T12:59:59Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 200, prices_from: response_metadata, algorithm: fixed_window, limit: 1000, window: 2160h0m0s, months: 3, starts: 2, start_day: 31, zone: Australia/Lord_Howe, second: {algorithm: sliding_window, limit: 4, window: 5s, counts_requests: true}}
requests:
  - {at: 230ms, path: /a, runs: 1.5s, status: 401, tokens: 610, model: small, cached: 25, cut_off: true}
  - {at: 230ms, path: /a, runs: 3.23s, status: 401, tokens: 610, model: small, cut_off: true}
  - {at: 12.69s, path: /a, runs: 450ms, status: 401, tokens: 610, model: small, cut_off: true, done: true}
  - {at: 12.69s, path: /a, runs: 2.22s, status: 401, tokens: 610, model: small, cut_off: true, done: true}
  - {at: 14.01s, path: /a, status: 400, tokens: 130, model: large, cached: 25}
  - {at: 14.01s, path: /a, runs: 170ms, status: 401, model: small, cached: 25}
