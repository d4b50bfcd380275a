# What differs from the last two releases on purpose. The comparison fails for any difference that is not listed here.
# `pattern` is a regular expression for the line that the comparison prints. An entry without one excuses nothing.

- release: ee01219
  difference: While Redis is down for all, a replica of this release gets the calls of the newer replicas too.
  reason: >-
    A newer replica without Redis says "degraded", so that Envoy avoids it. It cannot know that the old one lacks Redis
    too. docs/operate/upgrades.md has the step that avoids this.
  pattern: ^while Redis is down, the old replica gets nearly all calls$

- release: ee01219
  difference: >-
    For up to a second, a denial through Envoy ignores the other policies of the request. It can be a 429 in place of a
    quota's 402. With hand-written filters, its x-ratelimit headers lack those policies. Their metrics can miss the denial.
  reason: Reading them would let one client's flood reach Redis.

- release: ee01219
  difference: >-
    After an outage of Redis, a limit lacks the usage that was reported more than a sixteenth of its period ago. A policy
    with reset_status lacks what is older than ten seconds.
  reason: Redis counts a deferred report as new usage, so older ones denied and blocked clients that were within their limits.

- release: ee01219
  difference: A few calls fail if a replica stops while the others lack Redis, and it has either Redis or an Envoy sidecar.
  reason: >-
    All are then degraded alike. A replica cannot know that of the others, nor tell its sidecar from a load balancer,
    behind which a failed health check would remove all replicas.

- release: ee01219
  difference: With new configuration, calls wait for up to --timeout in the two seconds after the last replica is killed.
  reason: They wait for the retries that save the calls when one of several replicas is killed.

- release: ee01219
  difference: With new configuration, a cookie or parameter that is sent twice replaces no policy while the service is down.
  reason: Different values must not pass a fail-closed policy, and comparing them would cost every request.

- release: ee01219
  difference: >-
    Behind a proxy, the target of an internal redirect takes a slot of the proxy's address, if running is per
    client_address. The proxy's own requests, such as health checks, can then get 429 unless they are under except.
  reason: Envoy forgets the forwarded address at a redirect. Without a slot, any redirect would escape the limit.

- release: ee01219
  difference: An empty admin address takes 127.0.0.1:9090 if that is free, and "unix:" without a path is an error.
  reason: They opened a random port on all interfaces, and a socket that no client could name.

- release: ee01219
  difference: A replica needs one more connection to each Redis master, and a new script, which it must be able to load.
  reason: The connection shows that all replicas use the same Redis, and that it keeps its data.

- release: ee01219
  difference: lint fails generated filters whose filter_enabled or filter_enforced was lowered.
  reason: The limits are then certainly not enforced.

- release: 1e1f5bf
  difference: >-
    While Redis is down, a drain takes 3 s longer. Envoy is then without the service for about two seconds if a single
    replica restarts, and sometimes if a TCP load balancer in front of the replicas ignores /readyz.
  reason: Envoy must give the replica up before its port closes, or calls fail although other replicas are there.

- release: 1e1f5bf
  difference: >-
    Denied calls of /v1/check reach Redis. After an outage, deferred reports can deny a client that uses over 15/16 of a limit.
  reason: Both are the price of answers and usage that ee01219 had.

- release: 1e1f5bf
  difference: lint --strict fails a buffer filter behind a limit on content-length, if chunked uploads certainly escape.
  reason: The limit is then not enforced for them.

- release: 1e1f5bf
  difference: The advice on a small burst is no longer under warnings in JSON. check has it under notes.
  reason: A warning fails --strict, which these files passed in ee01219.
  pattern: ^extra/budget/policies.yaml.* lacks (\.warnings\[\]\.\w+,? ?)+$
