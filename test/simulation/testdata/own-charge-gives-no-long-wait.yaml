# A check times out after its own charge has emptied the bucket. The request must not be told to wait a minute.
replicas: 3
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 2, algorithm: sliding_window, limit: 5, window: 24h0m0s, running: 1, for_at_most: 10m0s, fails_open: true}
faults:
  - {kind: delay, at: 936.6ms, for: 380.6ms}
  - {kind: delay, at: 4.5287s, for: 50.7ms}
requests:
  - {at: 950.7ms, path: /a, replica: 1, end_replica: 2, runs: 1ms, status: 401}
  - {at: 968.5ms, user: 1, path: /a, replica: 2, runs: 1ms, status: 401}
  - {at: 1.1127s, user: 2, path: /a, replica: 2, runs: 1ms, status: 200}
  - {at: 1.3062s, user: 1, path: /a, replica: 2, runs: 1ms, status: 200}
  - {at: 1.3068s, user: 1, path: /a, replica: 2, end_replica: 1, runs: 1ms, status: 401}
