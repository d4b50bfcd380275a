# The master of a shadow bucket is down. The request is decided by the other master, and the shadow policy does not count it.
replicas: 1
redis: cluster
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 1h, shadow: true}
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 1h}
faults:
  - {kind: restart, at: 1s, for: 4s}
requests:
  - {at: 3s, path: /a, user: 0, status: 200}
  - {at: 3s, path: /a, user: 1, status: 200}
  - {at: 3s, path: /a, user: 2, status: 200}
  - {at: 3s, path: /a, user: 3, status: 200}
