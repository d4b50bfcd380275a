# Faults that the default seeds must find: `make planted` tries each. The text `right` stands once in its file.

# Policy A (1/h per address) has a cached denial, and policy B with charge: always covers the same requests and has
# room. Each denied request must be charged to B; those that the cache answers are not.
- name: cached-denial-skips-charge-always
  file: internal/redis/redisstore/denials.go
  right: '(ch.Charging == limit.IfAdmitted ||'
  wrong: '(ch.Charging != limit.AfterResponse ||'

# Policy B (1/min per account, block_for 1h) was used up for account x at this replica. An address with a cached denial
# of policy A (hourly) then tries x. That must reach Redis and start the block of x; it does not, so x passes a minute
# later.
- name: skipped-empty-bucket-starts-no-block
  file: internal/redis/redisstore/denials.go
  right: '*r, lacksRoom = c.skip(ch), emptyFor > 0'
  wrong: '*r = c.skip(ch)'

# A blocked client has room for 2, and then asks for 5. It must get the wait of the limit, and gets that of the block.
- name: blocked-key-never-asks-for-another-cost
  file: internal/redis/redisstore/denials.go
  right: 'if !ch.Shadow && !f.isFlood() &&'
  wrong: 'if ch.Shadow && !f.isFlood() &&'

# A (1/min) covers /a and /both, B (1/h) covers /b and /both. /b 200, /a 200, /a 429, then at once /both: retry-after
# must be 3600, because the replica has seen B empty, but is 60.
- name: cached-denial-ignores-longer-wait-of-empty-policy
  file: internal/redis/redisstore/denials.go
  right: 'if emptyFor > f.wait && !ch.Shadow {'
  wrong: 'if emptyFor > f.wait && ch.Shadow {'

# A hot bucket with cost 10 has prefetched tokens. A request that also has a second, cold bucket takes 10 of them, puts
# back only 1, and pays 10 in Redis: Redis ends up with 19 for it in place of 10.
- name: prefetch-rollback-returns-requests-not-cost
  file: internal/redis/redisstore/bucketcache.go
  right: 'c.putBack(k, charges[j].Cost)'
  wrong: 'c.putBack(k, charges[j].Requests)'

# Five failed logins with estimate 1 and block_for; five attempts are in progress. The 6th and 7th must both get retry-
# after 1 and start no block; the 7th is answered from the cache as if nothing were reserved, and starts the block.
- name: denial-beside-reservations-is-cached
  file: internal/redis/redisstore/bucketcache.go
  right: 'route.Alone || limit.AnyReservedIn('
  wrong: 'route.Alone && limit.AnyReservedIn('

# fail_open, 10/h, 4 left. Redis denies cost 8, and then hangs. Cost 1 must pass, but gets 429 for a minute.
- name: denied-high-cost-remembered-as-empty-for-any-cost
  file: pkg/failure/exhausted.go
  right: 'CountsRequests && c.Requests <= 1:'
  wrong: 'CountsRequests || c.Requests <= 1:'

# fail_open with 3/h. Three requests pass, the last with remaining 0, and none is denied. Then Redis hangs. The 4th must
# get 429 after the timeout; it gets a second limit from the fallback limiter.
- name: bucket-emptied-by-allowed-request-is-not-remembered
  file: pkg/failure/exhausted.go
  right: 'return 1, r.ResetAfter'
  wrong: 'return 1, r.RetryAfter'

# A fixed window or token bucket counts failed logins with reset_status and has 3 failures. A good login ends while
# Redis is down. Afterwards Redis must have 3 (only its estimate refunded); it has 0, and later failures of that window
# can be erased too.
- name: deferred-reset-keeps-its-whole-amount
  file: pkg/failure/deferred.go
  right: 'refund.Cost, refund.ChargedAt = reservation.Cost, reservation.ChargedAt'
  wrong: 'refund.ChargedAt = reservation.ChargedAt'

# A token bucket {rate: 10/s, burst: 100} with reported usage has an override {rate: 1/min, burst: 100}. The end of that
# client's request must refill at 1/min; it refills and expires at 10/s, so the client gets its burst back within
# seconds.
- name: override-of-only-the-rate-is-lost-in-receipt
  file: internal/engine/evaluator/settle.go
  right: 'IsOverridden: l != written[i]'
  wrong: 'IsOverridden: l.Capacity != written[i].Capacity'

# A shadow policy (1/h, block_for) and an enforced one (5/h) cover a request. Once the shadow block runs, the 6th
# request must get 429; the block check prevents the charge in Redis while the request is allowed, so all pass.
- name: block-check-of-shadow-policy-votes
  file: pkg/failure/block.go
  right: "\t\t\tcheck.Shadow = op.Shadow\n"
  wrong: ''

# fallback_rate_per_process 100/s, estimate 1, Redis down. A report of 90 must take one token but takes 90, so of 50
# requests right after it most get 429 in place of 200.
- name: report-takes-its-usage-from-fallback-rate
  file: pkg/emergency/emergency.go
  right: 'cost += max(charges[j].Need(), 1)'
  wrong: 'cost += max(charges[j].Cost, 1)'

# fallback_rate_per_process: 6/min, Redis is down, one request per second. One in ten must pass, with retry-after up to
# 10; all pass, because the bucket holds a tenth of a token and a request takes only that.
- name: slow-fallback-rate-holds-less-than-a-token
  file: pkg/emergency/bucket.go
  right: 'max(limit.Micro, int64(perSecond))'
  wrong: 'int64(perSecond)'

# Redis is down. Policy A has its own fallback of 5/h, policy B has fallback_rate_per_process: 1/s. Five quick requests
# give one 200 and four 429. A second later A must have 4 left; it has none and denies for an hour.
- name: fallback-rate-denial-keeps-own-charges
  file: pkg/emergency/emergency.go
  right: "if !ok {\n\t\tl.undo(own, results)\n\t}\n"
  wrong: ''

# running: {limit: 3}, fail_open, Redis down, three requests run and one ends. One more may start, but two do.
- name: fallback-releases-slot-twice
  file: pkg/failure/execute.go
  right: 'wasInFallback := op.isUnsent() || op.releasesInFallback()'
  wrong: 'wasInFallback := op.isUnsent()'

# Redis has allowed a request, and is down at its end, which Envoy repeats. That must free no slot of a fallback
# limiter, and frees one in each replica that it reaches.
- name: repeated-end-frees-another-slot
  file: internal/engine/evaluator/plan.go
  right: 'tx.release.holder == receipt.Store'
  wrong: 'tx.release.holder == receipt.Store && false'

# fail_open policy with an estimate and a second limit with counts: requests. Redis hangs, the request is served, and
# Redis then runs its check. Only the estimate must be refunded, but the request is too: Redis counts 0 requests, not 1.
- name: timed-out-served-request-refunds-request-count
  file: pkg/failure/owner.go
  right: 'taken.Requests = 0'
  wrong: 'taken.Ahead = 0'

# Cluster without shard_by: two fail_closed policies have their buckets on two masters, and one master is down. The
# request must get 503; it gets 200, without any limit of that policy.
- name: failed-enforced-part-is-skipped
  file: internal/redis/cluster/split.go
  right: 'if p.enforced || !slices.ContainsFunc('
  wrong: 'if p.enforced && !slices.ContainsFunc('

# A fixed window of 100 with estimate 50: a request starts in one window and reports 0 in the next, in which others have
# used 100. The count must stay 100; it drops to 50, so 150 pass in that window.
- name: refund-of-old-window-comes-off-new-one
  file: scripts/fixed_window.lua
  right: 'applies = charged_at >= window_start and charged_at < window_end'
  wrong: 'applies = charged_at < window_end'

# A request starts under an override with a burst of 500, which is then raised to 100,000. The customer uses 18,000, and
# the old request reports 610. Redis must count that, but drops it as debt beyond ten times the old burst.
- name: report-bounded-by-outdated-burst
  file: scripts/token_bucket.lua
  right: 'math.floor(level / MICRO), burst, operation)'
  wrong: 'math.floor(level / MICRO), burst)'

# Limits: sliding_window 5/min, and then fixed_window 100/h. One request at 10:10, five at 10:59:50. The key keeps its
# expiry of 11:00, so five more pass at 11:00:01, which must get 429.
- name: last-limit-alone-decides-keepttl
  file: scripts/bucket.lua
  right: 'if not keeps_expiry then all_keep_expiry = false end'
  wrong: 'all_keep_expiry = keeps_expiry'

# A policy has a sliding window with 3 used, and an edit adds another one. That must start unused, and starts with 3.
- name: added-limit-copies-claimed-state
  file: scripts/convert.lua
  right: 'local is_free = not limit.state and not state.is_assigned'
  wrong: 'local is_free = not limit.state'

# With an estimate of 50 and max_cost: 500, a request reports 1,500. Redis must count 500, and counts 550.
- name: report-exceeds-max-cost-by-its-estimate
  file: internal/engine/evaluator/settle.go
  right: 'used = min(used, uint64(cmp.Or(line.MaxCost, maxTokens)))'
  wrong: 'used = min(used, uint64(maxTokens))'
