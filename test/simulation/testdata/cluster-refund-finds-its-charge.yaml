# On a healthy Cluster, the refund of a denied request must not take the charge of a newer one, whose own refund would
# then find nothing.
replicas: 3
redis: cluster
cache: false
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
  - {id: second, path: /a, cost: plain, tokens: 1, algorithm: sliding_window, limit: 2, window: 24h0m0s}
requests:
  - {at: 344.7ms, user: 1, path: /a, end_replica: 2, runs: 1ms, status: 200}
  - {at: 724.2ms, user: 1, path: /a, end_replica: 1, runs: 1ms, status: 200}
  - {at: 3.4638s, user: 1, path: /a, replica: 1, end_replica: 1, runs: 1ms, status: 200}
  - {at: 3.4642s, user: 1, path: /b, replica: 1, end_replica: 1, runs: 1ms, status: 200}
