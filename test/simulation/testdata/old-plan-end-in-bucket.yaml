# A request from before a plan upgrade ends. The token bucket keeps what was used under the new plan.
replicas: 1
redis: standalone
cache: false
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: token_bucket, limit: 1000, window: 24h0m0s}
edits:
  - {at: 2s, policy: first, limit: 100000, override: true}
requests:
  - {at: 1s, path: /a, runs: 7s, status: 200, tokens: 610}
  - {at: 3s, path: /a, runs: 500ms, status: 200, tokens: 9000}
  - {at: 4s, path: /a, runs: 500ms, status: 200, tokens: 9000}
