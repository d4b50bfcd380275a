# A replica uses Redis again as soon after an outage of minutes as after a short one.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 1h}
faults:
  - {kind: refuse-writes, at: 1s, for: 3m20s}
requests:
  - {at: 1.1s, path: /a}
  - {at: 1.11s, path: /a}
  - {at: 1.12s, path: /a}
  - {at: 1.13s, path: /a}
  - {at: 1.14s, path: /a}
  - {at: 3m22.6s, path: /a}
