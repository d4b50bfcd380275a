domain: shop
policies:
  - {endpoint_id: open, match: {path: /open}, sliding_window: {limit: 2, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: trial, match: {path: /open}, sliding_window: {limit: 1, window: 1h}, shadow: true, fail_mode: fail_open}
  - {endpoint_id: rate, match: {path: /rate}, token_bucket: {rate: 100/s}, fail_mode: fail_open, fallback_rate_per_process: 2/s}
  - {endpoint_id: slots, match: [{path: /slots}, {path: /queue/slot}], running: {limit: 1, for_at_most: 1h}, response: {jitter: 1min}, fail_mode: fail_closed}
  - {endpoint_id: queue, match: {path_prefix: /queue}, token_bucket: {rate: 1/s, burst: 2}, max_delay: 3s, fail_mode: fail_open}
  - {endpoint_id: chat, match: {path: /chat}, cost: {response_header: x-tokens}, sliding_window: {limit: 100, window: 1d}, fail_mode: fail_open}
  - endpoint_id: login
    match: {path: /login}
    cost: {response_status: [401], estimate: 1, reset_status: [200]}
    sliding_window: {limit: 2, window: 1h}
    fail_mode: fail_closed
  - endpoint_id: monthly
    match: {path: /monthly}
    per: {tenant: {header: x-tenant}}
    fixed_window: {limit: 1, window: 1mo, time_zone: America/New_York}
    response: {status: 402, body: pay, add_headers: {link: /plans}, jitter: 1h}
    fail_mode: fail_open
  - endpoint_id: keys
    match: {path: /keys, claims: {roles: admin}}
    per: {org: {jwt_claim: org.id}, plan: {metadata: "auth:plan"}, peer: mtls_identity}
    sliding_window: {limit: 1, window: 1h}
    fail_mode: fail_open
overrides:
  - {policy: monthly, when: {tenant: acme}, limits: {monthly: 5}, until: 2020-01-10}
---
domain: staged
policies:
  - {endpoint_id: address, before_auth: true, per: {client: client_address}, sliding_window: {limit: 100, window: 1h}, fail_mode: fail_open}
  - endpoint_id: ban
    before_auth: true
    per: {client: client_address}
    cost: {response_status: [429]}
    sliding_window: {limit: 2, window: 1min}
    block_for: 1h
    response: {status: 403, headers: false}
    fail_mode: fail_open
  - {endpoint_id: user, match: {path: /api}, per: {user: {jwt_claim: sub}}, sliding_window: {limit: 1, window: 1h}, fail_mode: fail_closed}
overrides:
  - {when: {user: mallory}, always: deny}
