# These policies set every field that is hashed. Do not edit them: the test has their hashes.
domain: shop
shard_by: [user]
policies:
  - endpoint_id: login
    match:
      - {hosts: [a.example.com, "*.b.example.com"], path: "/users/v{id}.json", methods: [GET, POST], cost: 2}
      - {path_prefix: /login, headers: {x-plan: [free, "trial-*"]}, client_address: [10.0.0.0/8, "2001:db8::/32"]}
    except: {path: /login/help}
    per: {user: {header: x-user, if_missing: share}, client: client_address}
    before_auth: true
    limits:
      - {name: burst, token_bucket: {rate: 10/min, burst: 5}}
      - {name: monthly, fixed_window: {limit: 1000, window: month, time_zone: Europe/Berlin, start_day: 15}}
    block_for: 1h
    response: {body: '{"error": "später"}', headers: false}
    fail_mode: fail_open
    fallback_rate_per_process: 5/s
    replaces: [chat]
    metadata: {tier: free}
    policy_version: 3
  - endpoint_id: chat
    match: {path_prefix: /chat, headers: {x-beta: "1"}}
    per: {user: {jwt_claim: sub}}
    cost: {response_header: x-tokens, times: 1.5, estimate: 20}
    sliding_window: {limit: 1000, window: 1h}
    running: {limit: 2, for_at_most: 5min}
    max_cost: 500
    fail_mode: fail_open
  - endpoint_id: failures
    match: {path: /pay}
    cost: {response_status: [401, 403]}
    fixed_window: {limit: 5, window: 1d}
    response: {body: slow down}
    fail_mode: fail_open
  - endpoint_id: pages
    match: {path: /ocr}
    cost: {header: x-pages, refund_header: x-unused}
    fixed_window: {limit: 500, window: 1d}
    shadow: true
    fail_mode: fail_closed
  - {endpoint_id: probe, match: {path: /healthz}, always: admit}
  - endpoint_id: models
    descriptor: [{key: model, value: "gpt-*-mini*"}, {key: user}]
    fixed_window: {limit: 9, window: 1min}
    quota: true
    quota_by: [model]
    fail_mode: fail_closed
