# A cost from the request, of which the response refunds a part. Needs Envoy 1.40.
# The first document is the policy file. The second belongs into the ratelimit filter of minimal-envoy.yaml.
domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant}]
    sliding_window: {limit: 1000, window: 1h}
    fail_mode: fail_closed
---
rate_limits:
- actions: &ingest
  - generic_key: {descriptor_key: endpoint_id, descriptor_value: pdftalk.ingest}
  - request_headers: {header_name: x-tenant, descriptor_key: tenant}
  hits_addend: {format: "%REQ(x-pages)%"}
- actions: *ingest
  apply_on_stream_done: true
  hits_addend: {format: "%RESP(x-unread-pages)%", is_negative_hits: true}
