domain: shop
policies:
  - endpoint_id: api
    match: {path_prefix: /api}
    per:
      tenant: {jwt_claim: org}
      plan: {jwt_claim: plan, shared: true, if_missing: share}
    limits:
      - {name: rate, token_bucket: {rate: 10/s}}
      - {name: monthly, fixed_window: {limit: 2, window: 1mo}}
    fail_mode: fail_open
overrides:
  - {policy: api, when: {plan: pro}, limits: {rate: 100/s, monthly: 20}}
  - {policy: api, when: {tenant: acme}, limits: {monthly: {limit: 50, start_day: 15}}}
