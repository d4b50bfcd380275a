# While Redis is down, a client keeps its guesses open and sends requests that cost nothing in between. Two replicas let
# at most 48 guesses through.
replicas: 2
redis: standalone
cache: false
policies:
  - {id: first, cost: login, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, fails_open: true}
faults:
  - {kind: restart, at: 164.7ms, for: 33.1428s}
requests:
  - {at: 210ms, user: 3, path: /a, replica: 1, end_replica: 1, hangs_up: 2.9ms, runs: 7.41s, status: 401}
  - {at: 210ms, user: 3, path: /a, end_replica: 1, status: 400}
  - {at: 220ms, user: 3, path: /a, replica: 1, status: 400}
  - {at: 220ms, user: 3, path: /a, replica: 1, runs: 7.41s, status: 401}
  - {at: 220ms, user: 3, path: /a, end_replica: 1, runs: 2.5s, status: 401}
  - {at: 280ms, user: 3, path: /a, runs: 7.86s, status: 401}
  - {at: 330ms, user: 3, path: /a, replica: 1, runs: 7.6s, status: 401}
  - {at: 370ms, user: 3, path: /a, end_replica: 1, status: 400}
  - {at: 380ms, user: 3, path: /a, replica: 1, runs: 7.46s, status: 401}
  - {at: 390ms, user: 3, path: /a, end_replica: 1, runs: 70ms, status: 401}
  - {at: 390ms, user: 3, path: /a, runs: 7.69s, status: 401}
  - {at: 390ms, user: 3, path: /a, end_replica: 1, runs: 7.41s, status: 401}
  - {at: 410ms, user: 3, path: /a, replica: 1, status: 400}
  - {at: 410ms, user: 3, path: /a, end_replica: 1, runs: 7.65s, status: 401}
  - {at: 450ms, user: 3, path: /a, replica: 1, hangs_up: 400µs, runs: 610ms, status: 400}
  - {at: 460ms, user: 3, path: /a, runs: 7.5s, status: 401}
  - {at: 530ms, user: 3, path: /a, replica: 1, status: 400}
  - {at: 560ms, user: 3, path: /a, replica: 1, runs: 7.37s, status: 401}
  - {at: 560ms, user: 3, path: /a, replica: 1, status: 400}
  - {at: 570ms, user: 3, path: /a, end_replica: 1, status: 400}
  - {at: 590ms, user: 3, path: /a, replica: 1, runs: 7.21s, status: 401}
  - {at: 600ms, user: 3, path: /a, replica: 1, hangs_up: 800µs, runs: 7.45s, status: 401}
  - {at: 610ms, user: 3, path: /a, end_replica: 1, hangs_up: 600µs, status: 400}
  - {at: 670ms, user: 3, path: /a, replica: 1, end_replica: 1, hangs_up: 21.1ms, runs: 7.62s, status: 401}
  - {at: 670ms, user: 3, path: /a, replica: 1, end_replica: 1, runs: 7.87s, status: 401}
  - {at: 1.29s, user: 3, path: /a, end_replica: 1, status: 400}
  - {at: 1.29s, user: 3, path: /a, replica: 1, end_replica: 1, hangs_up: 19.5ms, runs: 7.67s, status: 401}
  - {at: 1.35s, user: 3, path: /a, end_replica: 1, runs: 7.8s, status: 401}
  - {at: 1.43s, user: 3, path: /a, replica: 1, end_replica: 1, hangs_up: 400µs, status: 400}
  - {at: 1.43s, user: 3, path: /a, replica: 1, runs: 7.95s, status: 401}
  - {at: 1.47s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 7.74s, status: 401}
  - {at: 1.47s, user: 3, path: /a, replica: 1, runs: 7.59s, status: 401}
  - {at: 1.57s, user: 3, path: /a, replica: 1, runs: 7.27s, status: 401}
  - {at: 1.62s, user: 3, path: /a, replica: 1, end_replica: 1, hangs_up: 1.1ms, runs: 7.83s, status: 401}
  - {at: 1.67s, user: 3, path: /a, end_replica: 1, hangs_up: 700µs, runs: 7.83s, status: 401}
  - {at: 1.73s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 7.58s, status: 401}
  - {at: 1.74s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 7.24s, status: 401}
  - {at: 1.77s, user: 3, path: /a, replica: 1, runs: 7.68s, status: 401}
  - {at: 1.79s, user: 3, path: /a, runs: 7.93s, status: 401}
  - {at: 1.86s, user: 3, path: /a, replica: 1, runs: 7.21s, status: 401}
  - {at: 1.92s, user: 3, path: /a, end_replica: 1, hangs_up: 22ms, runs: 7.41s, status: 401}
  - {at: 1.94s, user: 3, path: /a, replica: 1, runs: 7.94s, status: 401}
  - {at: 1.98s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 600ms, status: 401}
  - {at: 2s, user: 3, path: /a, end_replica: 1, runs: 7.85s, status: 401}
  - {at: 2.27s, user: 3, path: /a, replica: 1, runs: 7.44s, status: 401}
  - {at: 2.28s, user: 3, path: /a, replica: 1, runs: 7.84s, status: 401}
  - {at: 2.33s, user: 3, path: /a, hangs_up: 700µs, runs: 7.96s, status: 401}
  - {at: 2.53s, user: 3, path: /a, end_replica: 1, runs: 7.21s, status: 401}
  - {at: 2.54s, user: 3, path: /a, replica: 1, hangs_up: 20.5ms, runs: 7.26s, status: 401}
  - {at: 2.55s, user: 3, path: /a, runs: 7.48s, status: 401}
  - {at: 2.64s, user: 3, path: /a, runs: 7.24s, status: 401}
  - {at: 2.68s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 7.85s, status: 401}
  - {at: 2.68s, user: 3, path: /a, replica: 1, runs: 210ms, status: 401}
  - {at: 2.68s, user: 3, path: /a, end_replica: 1, runs: 7.23s, status: 401}
  - {at: 2.75s, user: 3, path: /a, replica: 1, hangs_up: 900µs, runs: 7.8s, status: 401}
  - {at: 2.75s, user: 3, path: /a, end_replica: 1, hangs_up: 25ms, runs: 7.93s, status: 401}
  - {at: 2.77s, user: 3, path: /a, end_replica: 1, hangs_up: 1.7ms, runs: 7.76s, status: 401}
  - {at: 2.95s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 7.51s, status: 401}
  - {at: 2.98s, user: 3, path: /a, hangs_up: 600µs, runs: 7.57s, status: 401}
  - {at: 2.98s, user: 3, path: /a, replica: 1, runs: 7.62s, status: 401}
