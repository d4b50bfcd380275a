# A cached denial skips a policy that was used up at another replica, so the wait is too short.
replicas: 2
redis: standalone
cache: true
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 3, window: 5s}
  - {id: second, path: /a, cost: plain, tokens: 1, algorithm: sliding_window, limit: 2, window: 1h}
requests:
  - {at: 1s, path: /a, replica: 1, status: 200}
  - {at: 1.2s, path: /a, replica: 1, status: 200}
  - {at: 1.4s, path: /b, status: 200}
  - {at: 1.6s, path: /b, status: 200}
  - {at: 1.8s, path: /a, status: 200}
