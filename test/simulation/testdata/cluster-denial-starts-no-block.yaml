# On a healthy Cluster, requests that a policy on the other master denies must not start a block at 2 of 5.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, block_for: 1h0m0s}
  - {id: second, cost: plain, tokens: 2, algorithm: sliding_window, limit: 5, window: 24h0m0s}
requests:
  - {at: 340ms, user: 1, path: /a, status: 200}
  - {at: 9.46s, user: 1, path: /a, status: 401}
  - {at: 9.46s, user: 1, path: /a, status: 200}
  - {at: 9.46s, user: 1, path: /a, status: 401}
  - {at: 9.46s, user: 1, path: /a, status: 401}
  - {at: 9.46s, user: 1, path: /a, status: 401}
