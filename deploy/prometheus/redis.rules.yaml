# Alerts for the Redis of the rate limit service. They need redis_exporter (https://github.com/oliver006/redis_exporter),
# with one target for each server. If it also watches servers of other applications, add a label of yours to these
# expressions, {job="redis-ratelimit"} say.
groups:
  - name: ratelimit-redis
    rules:
      - alert: RatelimitRedisDown
        expr: redis_up == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not answer redis_exporter"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      # A server without a limit has maxmemory 0.
      - alert: RatelimitRedisMemory
        expr: redis_memory_used_bytes / (redis_memory_max_bytes > 0) > 0.7
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its maxmemory"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want

      - alert: RatelimitBucketsEvicted
        expr: increase(redis_evicted_keys_total[5m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is out of memory and drops buckets, which start full again"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#limits-are-not-what-you-want

      # Decisions go on, so nothing else shows this. Redis tries again every few seconds.
      - alert: RatelimitSnapshotsFail
        expr: redis_rdb_last_bgsave_status == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots, so a restart can undo all charges since its last one"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt

      - alert: RatelimitReplicaSilent
        expr: max by (namespace, job, instance, slave_ip, slave_port) (redis_connected_slave_lag_seconds) > 5
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} last heard of its replica {{ $labels.slave_ip }}:{{ $labels.slave_port }} {{ $value }} s ago"
          runbook_url: https://github.com/honestlimit/ratelimit/blob/main/docs/alerts.md#the-next-failure-would-hurt
