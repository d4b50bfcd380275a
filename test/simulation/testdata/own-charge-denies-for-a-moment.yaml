# Two checks empty a bucket on one master, and time out on the other. The replica has seen that bucket empty, so it may
# deny them, but only for a second.
replicas: 1
redis: cluster
cache: false
policies:
  - {id: first, cost: plain, tokens: 2, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
  - {id: second, path: /a, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: client-pause, at: 580.1ms, for: 220.4ms}
requests:
  - {at: 580ms, user: 2, path: /a, runs: 1ms, status: 200}
  - {at: 580.1ms, user: 2, path: /a, runs: 1ms, status: 200}
  - {at: 580.4ms, user: 2, path: /b, runs: 1ms, status: 200}
