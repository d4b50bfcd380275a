# A replica that stops returns the tokens that it has prefetched.
replicas: 1
redis: standalone
cache: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 1000, window: 24h0m0s}
faults:
  - {kind: replica-stop, at: 1.012s, for: 1s}
requests:
  - {at: 1.000s, path: /a, status: 200}
  - {at: 1.001s, path: /a, status: 200}
  - {at: 1.002s, path: /a, status: 200}
  - {at: 1.003s, path: /a, status: 200}
  - {at: 1.004s, path: /a, status: 200}
  - {at: 1.005s, path: /a, status: 200}
  - {at: 1.006s, path: /a, status: 200}
  - {at: 1.007s, path: /a, status: 200}
  - {at: 1.008s, path: /a, status: 200}
  - {at: 1.009s, path: /a, status: 200}
