# denied-within-limit: user 3: the request at 8.07s was denied by first, although there is room beside all that may run
replicas: 3
redis: cluster
cache: false
policies:
  - {id: first, cost: plain, tokens: 2, algorithm: sliding_window, limit: 5, window: 24h0m0s, block_for: 1h0m0s}
  - {id: second, cost: plain, tokens: 1, algorithm: sliding_window, limit: 5, window: 24h0m0s, running: 1, for_at_most: 10m0s}
requests:
  - {at: 2.31s, user: 3, path: /a, end_replica: 2, runs: 110ms, status: 401}
  - {at: 2.31s, user: 3, path: /a, replica: 1, end_replica: 2, runs: 100ms, status: 401}
  - {at: 2.32s, user: 3, path: /a, runs: 190ms, status: 401}
  - {at: 8.07s, user: 3, path: /a, replica: 2, end_replica: 1, runs: 340ms, status: 401}

# 2.3100 user 3 asks replica 0 for /a: allowed at 2.3110; 2.4210 ends at replica 2 with status 401 and 0 tokens
# 2.3100 user 3 asks replica 1 for /a: denied at 2.3210 by second, retry after 0s
# 2.3200 user 3 asks replica 0 for /a: denied at 2.3214 by first, retry after 24h0m0s
# 8.0700 user 3 asks replica 2 for /a: denied at 8.0724 by first, retry after 59m55s
# stored at 13.172401606s: {User:3 Policy:first Used:[2] Running:0 Blocked:true}
# stored at 13.172401606s: {User:3 Policy:second Used:[1] Running:0 Blocked:false}
# 2.3103 master 0, from replica 0: u3 second:1:running spend 900857192 (room, 0 left); u3 second:1 spend 1 (room, 4 left)
# 2.3105 master 0, from replica 1: u3 second:1:running spend 967041112 (no room, 0 left); u3 second:1 spend 1 (room, 4 left)
# 2.3107 master 1, from replica 0: u3 first:1 spend 2 (room, 3 left); u3 first:1:block check (room, 1 left)
# 2.3111 master 1, from replica 1: u3 first:1 denied-elsewhere spend 2 (room, 3 left); u3 first:1:block denied-elsewhere check (room, 1 left)
# 2.3137 master 0, from replica 1: u3 second:1:running spend 967041112 (no room, 0 left); u3 second:1 spend 1 (room, 4 left)
# 2.3137 master 1, from replica 1: u3 first:1 spend 2 (room, 1 left)
# 2.3144 master 1, from replica 1: u3 first:1 timed-refund 2 (room, 3 left)
# 2.3203 master 0, from replica 0: u3 second:1:running spend 931536570 (no room, 0 left); u3 second:1 spend 1 (room, 4 left)
# 2.3203 master 0, from replica 1: u3 second:1:running spend 967041112 (no room, 0 left); u3 second:1 spend 1 (room, 4 left)
# 2.3204 master 1, from replica 1: u3 first:1 spend 2 (room, 1 left)
# 2.3207 master 1, from replica 0: u3 first:1 denied-elsewhere spend 2 (no room, 1 left); u3 first:1:block denied-elsewhere check (room, 1 left)
# 2.3207 replica 1 logs: request denied
# 2.3210 master 1, from replica 1: u3 first:1 timed-refund 2 (room, 3 left)
# 2.3211 master 1, from replica 0: u3 first:1:block spend 1 (room, 0 left)
# 2.3213 replica 0 logs: request denied
# 2.4218 master 0, from replica 2: u3 second:1:running refund 900857192 (room, 1 left)
# 8.0708 master 0, from replica 2: u3 second:1:running spend 942576132 (room, 0 left); u3 second:1 spend 1 (room, 3 left)
# 8.0716 master 1, from replica 2: u3 first:1 spend 2 (room, 3 left); u3 first:1:block check (no room, 0 left)
# 8.0720 replica 2 logs: request denied
# 8.0724 master 0, from replica 2: u3 second:1:running refund 942576132 (room, 1 left)
# 8.0724 master 0, from replica 2: u3 second:1 timed-refund 1 (room, 4 left)
