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
    quota's 402. With hand-written filters, its x-ratelimit headers lack those policies.
  reason: Reading them would let one client's flood reach Redis.

- release: ee01219
  difference: >-
    After an outage of Redis, a limit lacks the usage that was reported more than a sixteenth of its period ago. A policy
    with reset_status lacks what is older than ten seconds.
  reason: Redis counts a late report as new usage, so older ones denied and blocked clients that were within their limits.

- release: ee01219
  difference: lint fails generated filters whose filter_enabled or filter_enforced was lowered.
  reason: The limits are then certainly not enforced.

- release: 1e1f5bf
  difference: In the JSON of check and the other commands, the advice on a small burst has moved from warnings to notes.
  reason: A warning fails --strict, which these files passed in ee01219.
  pattern: ^extra/budget/policies.yaml.* lacks (\.warnings\[\]\.\w+,? ?)+$
