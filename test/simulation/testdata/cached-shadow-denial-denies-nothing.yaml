# A shadow policy denies from the second request on. The enforced policy counts all three, and denies the fourth.
replicas: 1
cache: true
redis: standalone
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 3, window: 24h0m0s}
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 1, window: 24h0m0s, shadow: true}
requests:
  - {at: 100ms, path: /a, status: 200}
  - {at: 300ms, path: /a, status: 200}
  - {at: 500ms, path: /a, status: 200}
  - {at: 700ms, path: /a, status: 200}
