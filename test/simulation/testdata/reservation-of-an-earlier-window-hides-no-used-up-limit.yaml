# The only open reservation is from the day before, so its refund cannot make room today.
start: 2037-12-31T09:59:56Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: fixed_window, limit: 1000, window: 24h0m0s, zone: Pacific/Kiritimati, second: {algorithm: fixed_window, limit: 4, window: 1m0s, counts_requests: true}}
requests:
  - {at: 1.57s, user: 2, path: /a, runs: 6.38s, status: 401, tokens: 350}
  - {at: 4.36s, user: 2, path: /a, runs: 3.04s, status: 401}
  - {at: 4.97s, user: 2, path: /a, runs: 460ms, status: 200, tokens: 200}
  - {at: 5.03s, user: 2, path: /a, runs: 2.47s, status: 401, tokens: 610}
  - {at: 5.29s, user: 2, path: /a, runs: 190ms, status: 200, tokens: 30}
  - {at: 7.9s, user: 2, path: /a, runs: 470ms, status: 200, tokens: 130}
