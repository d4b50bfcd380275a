# One budget has no burst, and an override lowers the rate of the other.
domain: shop
policies:
  - endpoint_id: chat
    match: {path: /chat}
    per: {org: {jwt_claim: org}}
    cost: {response_header: x-tokens}
    token_bucket: {rate: 1000/s}
    fail_mode: fail_closed
  - endpoint_id: search
    match: {path: /search}
    per: {org: {jwt_claim: org}}
    cost: {response_header: x-tokens}
    token_bucket: {rate: 60000/min, burst: 60000}
    fail_mode: fail_closed
overrides:
  - {policy: search, when: {org: trial}, limits: {search: 600/min}}
