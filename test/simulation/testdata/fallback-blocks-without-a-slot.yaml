# In an outage, a request is over its limit and lacks a slot too. The limit must give the wait, and start the block.
start: 2037-03-12T21:20:48Z
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 5s, running: 3, for_at_most: 10m0s, block_for: 3s, fails_open: true}
faults:
  - {kind: restart, at: 206.4ms, for: 37.3232s}
requests:
  - {at: 8.2266s, path: /a, runs: 7.5367s, status: 401}
  - {at: 8.3393s, path: /a, runs: 7.8822s, status: 401, loses_end: true}
  - {at: 8.3394s, path: /a, runs: 4.6ms, status: 200}
  - {at: 8.3398s, path: /a, runs: 4.5ms, status: 200}
  - {at: 9.751s, path: /a, runs: 4.5ms, status: 200, loses_end: true}
  - {at: 9.7514s, path: /a, runs: 4.5ms, status: 200}
