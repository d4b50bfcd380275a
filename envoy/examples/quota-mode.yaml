# A request is allowed if one of two quotas has tokens left.
# The first document is the policy file. The second belongs into the ratelimit filter of minimal-envoy.yaml.
domain: mesh
policies:
  - endpoint_id: search.included            # for each tenant
    descriptor: [{key: endpoint_id, value: search}, {key: tenant}]
    fixed_window: {limit: 1000, window: 1d}
    fail_mode: fail_closed
    quota: true
    metadata: {quota: included}
  - endpoint_id: search.partner             # for all tenants of a partner, when one has used up its own
    descriptor: [{key: partner}]
    fixed_window: {limit: 5000, window: 1d}
    fail_mode: fail_closed
    quota: true
    metadata: {quota: partner}
---
rate_limits:
- actions:
  - generic_key: {descriptor_key: endpoint_id, descriptor_value: search}
  - request_headers: {header_name: x-tenant, descriptor_key: tenant}
- actions:
  - request_headers: {header_name: x-partner, descriptor_key: partner}
