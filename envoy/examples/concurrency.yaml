# Three concurrent requests for each tenant. Needs Envoy 1.38.
# The first document is the policy file. The second belongs into the ratelimit filter of minimal-envoy.yaml.
domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant}]
    running: {limit: 3, for_at_most: 10min}
    fail_mode: fail_closed
---
rate_limits:
- actions: &ingest
  - generic_key: {descriptor_key: endpoint_id, descriptor_value: pdftalk.ingest}
  - request_headers: {header_name: x-tenant, descriptor_key: tenant}
- actions: *ingest
  apply_on_stream_done: true                     # the request has ended, or its client has hung up
  hits_addend: {format: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:running)%", is_negative_hits: true}
