# A rate and a daily quota for each tenant.
# The first document is the policy file. The second belongs into the ratelimit filter of minimal-envoy.yaml.
domain: mesh
policies:
  - endpoint_id: search
    descriptor: [{key: endpoint_id, value: search}, {key: tenant}]
    limits:
      - token_bucket: {rate: 10/s}
      - fixed_window: {limit: 1000, window: 1d}
        name: daily
    fail_mode: fail_open
    fallback_rate_per_process: 20/s
---
rate_limits:                  # of Envoy's ratelimit filter
- actions:
  - generic_key: {descriptor_key: endpoint_id, descriptor_value: search}
  - request_headers: {header_name: x-tenant, descriptor_key: tenant}
