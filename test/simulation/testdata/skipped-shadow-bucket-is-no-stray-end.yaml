# Redis decides a request without its shadow bucket, whose master has failed. The end reaches another replica, which must
# not take it for a sign that ends stray, and allow more running requests.
start: 2032-03-18T20:51:14Z
replicas: 2
redis: cluster
cache: true
ends_go_back: true
policies:
  - {id: first, cost: login, tokens: 1, selector: agent, resets: true, algorithm: token_bucket, limit: 5, window: 10m0s, rate: 1, fails_open: true, shadow: true}
  - {id: team.second, path: /a, cost: login, tokens: 1, selector: span, algorithm: token_bucket, limit: 5, window: 24h0m0s, rate: 8, block_for: 1h0m0s, fails_open: true}
  - {id: third, cost: login, tokens: 1, selector: span, by_network: true, resets: true, algorithm: sliding_window, limit: 5, window: 24h0m0s, block_for: 1h0m0s, fails_open: true, hides_headers: true}
faults:
  - {kind: crash-failover, at: 1.0729s, for: 8.1862s}
requests:
  - {at: 120.5ms, user: 3, path: /a, end_replica: 1, runs: 561.4ms, status: 200, tokens: 130}
  - {at: 806.8ms, user: 3, path: /a, runs: 3.3558s, status: 200}
  - {at: 820.3ms, user: 3, path: /a, replica: 1, end_replica: 1, runs: 245.1ms, status: 200, tokens: 350}
  - {at: 838ms, user: 1, path: /b, replica: 1, runs: 283.8ms, status: 401}
  - {at: 1.0198s, user: 3, path: /a, end_replica: 1, runs: 2.1389s, status: 200, tokens: 350}
  - {at: 1.0754s, user: 3, path: /a, end_replica: 1, runs: 7.961s, status: 200, tokens: 350}
  - {at: 1.0756s, user: 3, path: /a, runs: 1.7777s, status: 200, tokens: 350}
  - {at: 1.0785s, user: 1, path: /a, end_replica: 1, runs: 2.6ms, status: 200, tokens: 200}
  - {at: 1.1331s, user: 2, path: /a, replica: 1, end_replica: 1, runs: 3.986s, status: 200, tokens: 200}
  - {at: 1.3955s, user: 3, path: /b, replica: 1, runs: 1.3315s, status: 200, tokens: 350}
  - {at: 2.057s, user: 2, path: /a, hangs_up: 500µs, runs: 2.8ms, status: 200, tokens: 610}
  - {at: 2.3403s, user: 2, path: /b, end_replica: 1, runs: 1.6ms, status: 200}
  - {at: 2.4942s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 6.9269s, status: 200, tokens: 30}
  - {at: 2.6404s, user: 3, path: /a, runs: 6.0823s, status: 200, tokens: 200}
  - {at: 2.8665s, user: 3, path: /a, end_replica: 1, runs: 5.5368s, status: 200, tokens: 130}
  - {at: 2.9058s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 3.1934s, status: 200, tokens: 350}
  - {at: 2.9247s, user: 3, path: /b, runs: 1.506s, status: 200, tokens: 130}
  - {at: 3.6854s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 4.012s, status: 200, tokens: 350}
  - {at: 3.7282s, user: 2, path: /a, replica: 1, end_replica: 1, hangs_up: 1ms, runs: 2.4ms, status: 200, tokens: 610}
  - {at: 3.7916s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 892.8ms, status: 200, tokens: 30}
  - {at: 3.9299s, user: 3, path: /b, end_replica: 1, runs: 3.2985s, status: 200, tokens: 200}
  - {at: 4.4153s, user: 3, path: /a, end_replica: 1, runs: 3.6099s, status: 200, tokens: 200}
  - {at: 4.6353s, user: 3, path: /b, replica: 1, runs: 420.3ms, status: 200, tokens: 610}
  - {at: 5.0146s, user: 3, path: /a, runs: 5.9123s, status: 200, tokens: 350}
  - {at: 5.089s, user: 2, path: /b, replica: 1, hangs_up: 9.1ms, runs: 2.8ms, status: 200, tokens: 200}
  - {at: 5.3276s, user: 3, path: /b, runs: 1.2188s, status: 200, tokens: 610}
  - {at: 5.5501s, user: 3, path: /a, replica: 1, runs: 2.4551s, status: 200, tokens: 30}
  - {at: 5.5854s, user: 3, path: /a, replica: 1, end_replica: 1, runs: 4.7974s, status: 200, tokens: 200}
  - {at: 5.8814s, user: 3, path: /a, replica: 1, runs: 4.6275s, status: 200}
