# Prometheus alerts for the rate limit service. runbook_url leads to what to do when one fires. Severity "page" wakes
# somebody up, "ticket" waits for the morning. Each alert is tested in ratelimit.test.yaml.
groups:
  - name: ratelimit
    rules:
      # The metrics of a process disappear when Prometheus does not reach it.
      - alert: RatelimitGone
        expr: absent(ratelimit_build_info)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: No replica of the rate limit service answers Prometheus
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-service-does-not-answer

      - alert: RatelimitReplicaGone
        expr: up == 0 and on (job, instance) last_over_time(ratelimit_build_info[1h])
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-service-does-not-answer

      # The share of a replica's calls that it sheds, by their fail mode or before it has matched them.
      - record: ratelimit:shed:ratio_rate2m
        expr: |
          (
            sum by (instance) (rate(ratelimit_shed_calls_total[2m]))
            + (
              sum by (instance) (rate(ratelimit_decisions_total{cause=~"overload|queue_full|dropped|stalled"}[2m]))
              or 0 * sum by (instance) (rate(ratelimit_shed_calls_total[2m]))
            )
          ) / (
            sum by (instance) (rate(ratelimit_shed_calls_total[2m])) + sum by (instance) (rate(ratelimit_decisions_total[2m]))
          )

      - alert: RatelimitOverloaded
        expr: ratelimit:shed:ratio_rate2m > 0.01
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is overloaded, and sheds {{ $value | humanizePercentage }} of its calls"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/operate/overload.md

      - alert: RatelimitOverloaded
        expr: ratelimit:shed:ratio_rate2m > 0.1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is overloaded, and sheds {{ $value | humanizePercentage }} of its calls"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/operate/overload.md

      # The series of a policy appears with its first eviction.
      - alert: RatelimitPolicyEvicted
        expr: |
          increase(ratelimit_evicted_buckets_total[5m]) > 0
          or ratelimit_evicted_buckets_total unless ratelimit_evicted_buckets_total offset 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has no room for the buckets of {{ $labels.endpoint_id }}, which start full again"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want

      # The share of requests that are decided without Redis, unless the service or an invalid team is at fault, or the client has hung up.
      - record: ratelimit:degraded:ratio_rate2m
        expr: |
          sum by (domain, endpoint_id) (rate(ratelimit_decisions_total{reason!~"ALLOWED|RATE_LIMITED", cause!~"overload|queue_full|dropped|stalled|canceled", endpoint_id!~".+[(]invalid[)]"}[2m]))
          / sum by (domain, endpoint_id) (rate(ratelimit_decisions_total[2m]))

      - alert: RatelimitDegraded
        expr: ratelimit:degraded:ratio_rate2m > 0.01
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.endpoint_id }}: {{ $value | humanizePercentage }} of the requests are decided without Redis"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/redis-down.md

      - alert: RatelimitDegraded
        expr: ratelimit:degraded:ratio_rate2m > 0.1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.endpoint_id }}: {{ $value | humanizePercentage }} of the requests are decided without Redis"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/redis-down.md

      - alert: RatelimitBreakerOpen
        expr: sum by (instance) (ratelimit_breaker_state{state!="closed"}) > 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} sends no requests to Redis: its circuit breaker is open"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/redis-down.md

      - alert: RatelimitShardDown
        expr: sum by (instance) (ratelimit_cluster_shards{state!="closed"}) > 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} sends no requests to {{ $value }} masters of the Cluster"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#requests-are-decided-without-redis

      - alert: RatelimitSlotsUnserved
        expr: min by (instance) (ratelimit_cluster_slots) < 16384
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: only {{ $value }} of 16384 slots have an owner"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#requests-are-decided-without-redis

      # +odown: enough Sentinels agree that the master is down.
      - alert: RatelimitMasterDown
        expr: |
          sum(increase(ratelimit_sentinel_events_total{event="+odown"}[2m])) > 0
          and on () max(ratelimit:degraded:ratio_rate2m) > 0.01
        labels: {severity: page}
        annotations:
          summary: Sentinels say that the master is down, and requests are decided without Redis
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#requests-are-decided-without-redis

      - alert: RatelimitMasterDownForSentinels
        expr: |
          sum(increase(ratelimit_sentinel_events_total{event="+odown"}[2m])) > 0
          unless on () max(ratelimit:degraded:ratio_rate2m) > 0.01
        labels: {severity: ticket}
        annotations:
          summary: Sentinels say that the master is down, but it decides requests as usual
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      - alert: RatelimitNoFailoverPossible
        expr: max(ratelimit_sentinel_quorum_ok) == 0
        for: 10s
        labels: {severity: page}
        annotations:
          summary: No Sentinel finds a quorum and a majority (CKQUORUM). If the master dies now, nobody replaces it
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      - alert: RatelimitSentinelMissing
        expr: min by (instance) (ratelimit_sentinels_known - ratelimit_sentinels_reachable) > 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} Sentinels do not answer {{ $labels.instance }}"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      - alert: RatelimitSentinelsDisagree
        expr: min by (instance) (ratelimit_sentinels_reachable - ratelimit_sentinels_agreeing) > 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} Sentinels name another master than the one that {{ $labels.instance }} uses"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      - alert: RatelimitReplicaMissing
        expr: max(ratelimit_sentinel_replicas_healthy) < 2
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "Only {{ $value }} healthy replicas: the loss of one may stop writes or make a failover impossible"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      - alert: RatelimitReplicaLags
        expr: max(ratelimit_sentinel_replica_lag_bytes) > 10e6
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: A replica is far behind. A failover to it would forget what it lacks
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      - alert: RatelimitMasterFlaps
        expr: max(increase(ratelimit_store_master_changes_total[15m])) > 2
        labels: {severity: page}
        annotations:
          summary: The master changed more than twice in a quarter of an hour
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      - alert: RatelimitSlowRoundTrips
        expr: |
          histogram_quantile(0.99, sum by (le, instance) (rate(ratelimit_store_round_trip_seconds_bucket[5m]))) > 0.01
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }}: the p99 latency of Redis is at least half of the Redis timeout"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#requests-are-decided-without-redis

      # The first part finds a drop in one replica, and the second one that all replicas were restarted with.
      - alert: RatelimitOverridesDropped
        expr: |
          max by (domain) (
            max_over_time(ratelimit_overrides{state="active"}[1h]) - ratelimit_overrides{state="active"}
            >= clamp_min(0.05 * max_over_time(ratelimit_overrides{state="active"}[1h]), 10)
          )
          or
          max by (domain) (max_over_time(ratelimit_overrides{state="active"}[1h]))
          - max by (domain) (ratelimit_overrides{state="active"})
          >= clamp_min(0.05 * max by (domain) (max_over_time(ratelimit_overrides{state="active"}[1h])), 10)
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.domain }} has lost {{ $value }} active overrides within an hour"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want

      - alert: RatelimitPoliciesStale
        expr: max by (domain) (ratelimit_policy_stale) == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "The newest policies of {{ $labels.domain }} were rejected; the previous ones stay active"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want

      - alert: RatelimitTeamStale
        expr: max by (domain, team) (ratelimit_team_state{state="kept"}) == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "The newest policies of team {{ $labels.team }} in {{ $labels.domain }} were rejected; the previous ones stay active"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#teams

      - alert: RatelimitTeamSkipped
        expr: max by (domain, team) (ratelimit_team_state{state="skipped"}) == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Team {{ $labels.team }} in {{ $labels.domain }} has no valid policies; only the platform's apply to its requests"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#teams

      - alert: RatelimitTeamDenied
        expr: max by (domain, team) (ratelimit_team_state{state="denied"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Team {{ $labels.team }} in {{ $labels.domain }} has no valid policies; its requests get 503"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#teams

      # Every replica sees the same proxies. The delay leaves time to apply a policy and the configuration for it.
      - alert: RatelimitProxyCannotEnforce
        expr: max by (domain) (ratelimit_proxies{state=~"cannot_enforce|unknown_domain"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.domain }}: {{ $value }} proxies cannot enforce all policies. Run ratelimit generate again"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/operate/stale-proxies.md

      # Canceled streams and errors have no usage either, so one request with usage in an hour is enough.
      - alert: RatelimitBudgetNotCharged
        expr: |
          sum by (domain, endpoint_id) (increase(ratelimit_policy_ends_total{usage="missing"}[1h])) >= 20
          unless sum by (domain, endpoint_id) (increase(ratelimit_policy_ends_total{usage="reported"}[1h])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.endpoint_id }}: its requests end without usage, so its budget is not charged"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want

      - alert: RatelimitUnmatched
        expr: sum by (domain) (rate(ratelimit_unmatched_total[5m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.domain }}: {{ $value | humanize }} requests per second match no policy, and are not limited"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want

      - alert: RatelimitNearlyUsedUp
        expr: |
          sum by (domain, endpoint_id) (rate(ratelimit_policy_near_limit_total[10m]))
          / sum by (domain, endpoint_id) (rate(ratelimit_policy_requests_total{result="charged"}[10m])) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.endpoint_id }}: {{ $value | humanizePercentage }} of the requests find less than a fifth of their limit left"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want

      - alert: RatelimitBug
        expr: increase(ratelimit_panics_total[5m]) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} recovered from a bug"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want
