# The end reaches a replica that has loaded fail_closed meanwhile, and so has no slot of a fallback limiter to free.
start: 2034-12-27T10:45:12Z
replicas: 2
redis: standalone
cache: false
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, running: 1, for_at_most: 10m0s, fails_open: true}
edits:
  - {at: 5.0138s, stagger: 5ms, policy: first, flips_fail_mode: true}
faults:
  - {kind: restart, at: 3.0006s, for: 5.7904s}
requests:
  - {at: 4.99s, path: /a, replica: 1, pages: 2, runs: 810ms, status: 401}
