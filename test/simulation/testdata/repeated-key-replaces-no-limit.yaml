# The only request repeats a key of the policy that replaces the first one, so both count it.
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
  - {id: second, replaces: first, cost: reported, tokens: 200, prices_from: response_metadata, algorithm: sliding_window, limit: 1000, window: 24h0m0s, fails_open: true}
requests:
  - {at: 1.53s, path: /a, status: 200, model: 'free,small', done: true}
