# The first two checks take more than a millisecond each. The third must still be made.
start: 2029-11-01T21:40:30Z
replicas: 3
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 200, window: 24h0m0s, running: 1, for_at_most: 10m0s, fails_open: true}
requests:
  - {at: 709.6ms, path: /a, replica: 1, runs: 215ms, status: 200}
  - {at: 794.8ms, path: /a, replica: 2, end_replica: 2, runs: 373.1ms, status: 401}
