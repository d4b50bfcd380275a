# A check of a used-up bucket times out, and its client hangs up just before the denial arrives. The fallback limiter
# may block it, although no client has seen that denial.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, block_for: 3s, fails_open: true}
faults:
  - {kind: client-pause, at: 2.9822s, for: 505.3ms}
requests:
  - {at: 169.7ms, user: 3, path: /a, hangs_up: 500µs, runs: 1ms, status: 200}
  - {at: 551.4ms, user: 3, path: /a, hangs_up: 13.7ms, runs: 1ms, status: 200}
  - {at: 554ms, user: 3, path: /a, runs: 1ms, status: 200}
  - {at: 650.2ms, user: 3, path: /a, runs: 1ms, status: 200}
  - {at: 741.4ms, user: 3, path: /a, hangs_up: 3.5ms, runs: 1ms, status: 200}
  - {at: 2.9839s, user: 3, path: /a, hangs_up: 19.3ms, runs: 1ms, status: 200}
  - {at: 3.4858s, user: 3, path: /a, runs: 1ms, status: 200}
