# The policies of `make run` and docker-compose.yaml. envoy/envoy.yaml sends the descriptors. The limits are small, so that a
# person with curl reaches them. `ratelimit check FILE` says what a file would enforce.
#
# For your own Envoy, start from docs/guides/pdftalk-and-resumint.yaml. It has the same limits with `match` and `per`, from
# which `ratelimit generate` makes the filters.
domain: mesh
policies:
  # PDFTalk reads scanned pages, which is expensive: 20 pages per minute and 3 concurrent requests per tenant, and none
  # that is not counted. Envoy sends the number of pages as the cost of a request, and tells when a request has ended. If
  # it cannot, because it has died, the request counts for 10 minutes.
  - endpoint_id: pdftalk.ingest
    descriptor:
      - {key: endpoint_id, value: pdftalk.ingest}
      - {key: tenant}
    sliding_window: {limit: 20, window: 60s}
    running: {limit: 3, for_at_most: 10min}
    fail_mode: fail_closed
    policy_version: 1

  # Resumint tailors résumés while a person waits: 5 per second per tenant, with a burst of 10. Without Redis, each process
  # allows 2 per second for all tenants together. envoy.yaml has the same limit for when the service does not answer either.
  - endpoint_id: resumint.tailor
    descriptor:
      - {key: endpoint_id, value: resumint.tailor}
      - {key: tenant}
    token_bucket: {rate: 5/s, burst: 10}
    fail_mode: fail_open
    fallback_rate_per_process: 2/s
    policy_version: 1

  # All other routes, for all callers together.
  - endpoint_id: default
    descriptor:
      - {key: endpoint_id, value: default}
    token_bucket: {rate: 5/s, burst: 20}
    fail_mode: fail_closed
    policy_version: 1
