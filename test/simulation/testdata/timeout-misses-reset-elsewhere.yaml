# After a timeout, a replica denies a bucket that it has seen empty, although a login at another replica has reset it.
start: 2031-02-27T21:11:02Z
replicas: 3
redis: standalone
cache: false
policies:
  - {id: first, cost: login, tokens: 1, resets: true, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: freeze, at: 4.0111s, for: 2.2599s}
  - {kind: freeze, at: 8.9678s, for: 3.1641s}
requests:
  - {at: 2.3s, user: 1, path: /a, replica: 2, end_replica: 1, runs: 170ms, status: 401}
  - {at: 2.52s, user: 1, path: /a, replica: 1, end_replica: 2, runs: 50ms, status: 401}
  - {at: 3.76s, user: 1, path: /a, replica: 1, end_replica: 2, runs: 360ms, status: 401}
  - {at: 5.16s, user: 1, path: /a, replica: 1, end_replica: 1, runs: 370ms, status: 401}
  - {at: 5.71s, user: 1, path: /a, replica: 2, end_replica: 1, runs: 340ms, status: 401}
  - {at: 6.27s, user: 1, path: /a, replica: 2, end_replica: 2, runs: 2.2s, status: 200}
  - {at: 6.74s, user: 1, path: /a, end_replica: 1, runs: 10ms, status: 401}
  - {at: 9.86s, user: 1, path: /a, end_replica: 2, runs: 450ms, status: 401}
