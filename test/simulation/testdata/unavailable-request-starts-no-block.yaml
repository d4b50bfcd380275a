# Redis runs two checks after CLIENT PAUSE, whose requests have got 503. They must not start a block at 3 of 5.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, block_for: 1h0m0s}
faults:
  - {kind: client-pause, at: 4.9736s, for: 2.7717s}
requests:
  - {at: 2.31s, user: 2, path: /a, status: 200}
  - {at: 2.92s, user: 2, path: /a, status: 401}
  - {at: 3.47s, user: 2, path: /a, status: 200}
  - {at: 4.99s, user: 2, path: /a, status: 200}
  - {at: 4.99s, user: 2, path: /a, status: 401}
  - {at: 7.75s, user: 2, path: /a, status: 401}
