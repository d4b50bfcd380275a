# A report waits through one fault, and expires in another that has begun meanwhile and stands first in the list.
start: 2028-10-30T08:26:23Z
replicas: 1
redis: standalone
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 0, algorithm: sliding_window, limit: 1000, window: 2m0s, fails_open: true}
faults:
  - {kind: partition, at: 5.303s, for: 13.2069s}
  - {kind: loading, at: 2.0025s, for: 4s}
requests:
  - {at: 1.92s, user: 1, path: /a, runs: 380ms, status: 200, tokens: 350}
