# On a healthy Cluster, requests that lack a slot on the other master must not start a block at 3 of 5.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, block_for: 1h0m0s}
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, running: 1, for_at_most: 10m0s}
requests:
  - {at: 3.86s, user: 1, path: /a, status: 200}
  - {at: 3.86s, user: 1, path: /a, status: 200}
  - {at: 7.01s, user: 1, path: /a, runs: 7.49s, status: 401}
  - {at: 7.97s, user: 1, path: /a, status: 200}
  - {at: 7.97s, user: 1, path: /a, status: 200}
  - {at: 7.97s, user: 1, path: /a, status: 200}
