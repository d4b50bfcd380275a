# The cached denials of a fixed window are not charged, although the policy has charge: always.
replicas: 1
redis: standalone
cache: true
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, charge: always, algorithm: fixed_window, limit: 1, window: 1h}
requests:
  - {at: 1.1s, path: /a, status: 200}
  - {at: 1.2s, path: /a, status: 200}
  - {at: 1.3s, path: /a, status: 200}
  - {at: 1.4s, path: /a, status: 200}
