# A request is denied, and the connection breaks after Redis has run its retry. That estimate may stay, like that of any
# check whose reply is lost.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s}
faults:
  - {kind: drop-after, at: 3.6546s, for: 273.4ms}
  - {kind: drop-after, at: 48.1474s, for: 640.4ms}
  - {kind: drop-after, at: 1m7.3538s, for: 590ms}
requests:
  - {at: 3.6566s, user: 3, path: /a, runs: 324.4ms, status: 200}
  - {at: 24.4283s, user: 3, path: /a, runs: 42.9266s, status: 200}
  - {at: 29.7006s, user: 3, path: /a, runs: 37.6519s, status: 200}
  - {at: 48.1496s, user: 3, path: /a, runs: 269ms, status: 200}
  - {at: 1m7.3522s, user: 3, path: /a, runs: 194.5ms, status: 200}
  - {at: 1m7.3526s, user: 3, path: /a, runs: 307.3ms, status: 200}
  - {at: 1m14.7181s, user: 3, path: /a, runs: 75ms, status: 200}
