# An LLM token budget, charged after the response. Needs Envoy 1.40.
# The first document is the policy file. The second belongs into the ratelimit filter of minimal-envoy.yaml.
domain: mesh
policies:
  - endpoint_id: chat.tokens
    descriptor: [{key: endpoint_id, value: chat}, {key: tenant}]
    limits:
      - {name: tokens, fixed_window: {limit: 2000000, window: 1d}}
      - {name: rate, token_bucket: {rate: 10/s}, counts: requests}
    charge: after_response
    fail_mode: fail_closed
---
rate_limits:
- actions: &chat
  - generic_key: {descriptor_key: endpoint_id, descriptor_value: chat}
  - request_headers: {header_name: x-tenant, descriptor_key: tenant}
  hits_addend: {number: 0}                       # before: is anything left?
- actions: *chat
  apply_on_stream_done: true                     # after: what the backend says in a response header
  hits_addend: {format: "%RESP(x-used-tokens)%"}
- actions: *chat
  apply_on_stream_done: true                     # the slot ID marks that call as a usage report
  hits_addend: {format: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:running)%", is_negative_hits: true}
