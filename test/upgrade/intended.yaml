# What differs from the last two releases on purpose. The comparison fails for any difference that is not listed here.
# `pattern` is a regular expression for the line that the comparison prints. An entry without one excuses nothing.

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

- release: 1e1f5bf
  difference: check --strict passes that small burst, and test passes a header that resembles a missing key.
  reason: Both files passed in ee01219, so these findings are notes.
  pattern: '^extra/(budget/policies.yaml: check --strict|similar-header/tests.yaml: test --json) exits with 0 instead of 1$'

- release: 1e1f5bf
  difference: lint --strict passes policies that read metadata which no filter seems to write.
  reason: A script can compute the key, and ee01219 passed them, so this is a note.
  pattern: >-
    ^(docs/guides/llm-budgets(/policies.yaml|.md:6)|docs/install/envoy-gateway.md:195|docs/reference/policy.md:(460|478)|internal/commands/policytest/testdata/policies.yaml:1),
    as generated for envoy: lint --strict exits with 0 instead of 1$
