# A paused master answers ASKING at once, and runs the script after the timeout. That charge is given back too.
start: 2035-11-04T18:14:58Z
replicas: 1
redis: cluster
cache: false
ends_go_back: true
policies:
  - {id: first, cost: reported, tokens: 200, algorithm: sliding_window, limit: 1000, window: 24h0m0s, fails_open: true}
  - {id: third, cost: reported, tokens: 200, algorithm: sliding_window, limit: 5000, window: 24h0m0s}
faults:
  - {kind: move-slots, at: 5.1582s, for: 7.6945s}
  - {kind: client-pause, at: 6.9173s, for: 4s, master: 1}
requests:
  - {at: 4.88s, user: 1, path: /a, runs: 7.47s, status: 401}
  - {at: 7.18s, user: 1, path: /a, runs: 460ms, status: 400, model: 'free,small', cut_off: true}
