# A hot key prefetches from a token bucket that is nearly full. The bucket drops what it will regain meanwhile.
replicas: 1
redis: standalone
cache: true
policies:
  - {id: first, cost: plain, tokens: 1, algorithm: token_bucket, limit: 400, window: 1s, rate: 900}
requests:
  - {at: 500ms, path: /a, status: 200}
  - {at: 510ms, path: /a, status: 200}
  - {at: 520ms, path: /a, status: 200}
  - {at: 530ms, path: /a, status: 200}
  - {at: 540ms, path: /a, status: 200}
  - {at: 550ms, path: /a, status: 200}
  - {at: 560ms, path: /a, status: 200}
  - {at: 570ms, path: /a, status: 200}
  - {at: 580ms, path: /a, status: 200}
  - {at: 590ms, path: /a, status: 200}
