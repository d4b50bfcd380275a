# The refund that a timeout may need must not make the replica forget that the bucket was empty before.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: plain, tokens: 2, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: client-pause, at: 6.413s, for: 23.2ms}
  - {kind: client-pause, at: 7.8271s, for: 55.5ms}
requests:
  - {at: 727.7ms, path: /a, runs: 1ms, status: 400}
  - {at: 796.7ms, path: /a, runs: 1ms, status: 400}
  - {at: 1.7617s, path: /a, runs: 1ms, status: 400}
  - {at: 6.4133s, path: /a, runs: 1ms, status: 401}
  - {at: 6.4341s, path: /a, runs: 1ms, status: 400}
  - {at: 7.8292s, path: /a, runs: 1ms, status: 400}
