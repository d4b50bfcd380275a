# A limit that counts, and denies nothing.
# The first document is the policy file. The second belongs into the ratelimit filter of minimal-envoy.yaml.
domain: mesh
policies:
  - endpoint_id: search
    descriptor: [{key: endpoint_id, value: search}, {key: tenant}]
    sliding_window: {limit: 100, window: 1min}
    fail_mode: fail_closed
    shadow: true
---
rate_limits:
- actions:
  - generic_key: {descriptor_key: endpoint_id, descriptor_value: search}
  - request_headers: {header_name: x-tenant, descriptor_key: tenant}
