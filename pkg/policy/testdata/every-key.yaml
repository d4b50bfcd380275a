# Every key of a policy file, for schema_test.go.
- {domain: d, shard_by: [k], deny: over_limit, policies: [{endpoint_id: a, descriptor: [{key: k}], always: deny}]}
- {descriptor: [{key: k, value: "*", shared: true}], always: admit, shadow: true, metadata: {}, policy_version: 1}
- {descriptor: [{key: k}], always: deny, quota: true, quota_by: [k]}
- {match: {hosts: [a], methods: [GET], headers: {a: b}, path: /a}, always: deny, before_auth: true}
- {match: [{query: {a: [b, {wildcard: "*c", ignore_case: true}]}, claims: {a: b}, metadata: {"a:b": c}, client_address: [10.0.0.0/8]}], always: deny}
- {except: {hosts: [a], methods: [GET], headers: {a: b}, path: "/a/{b...}", metadata: {"a:b": c}, client_address: "::1"}, always: deny}
- {except: [{path_prefix: /a, query: {a: b}, claims: {a: b}}], always: deny, response: {body: a, headers: false}}
- {match: {}, always: deny, response: {status: 402, add_headers: {a: b}, jitter: 1s}}
- {match: {path: "/{a}"}, per: {a: {path_param: a}}, always: deny}
- {per: {a: {query: a}, b: {cookie: a}, c: {metadata: "a:b"}, d: {host: true}, e: {jwt_claim: [a]}}, always: deny}
- {match: {}, token_bucket: {rate: 1/s}, max_delay: 1s, fail_mode: fail_open}
- {match: {cost: 1}, cost: 1, fixed_window: {limit: 4294967295, window: 1s}, fail_mode: fail_open, block_for: 1h}
- {cost: {response_status: [401], estimate: 1}, fixed_window: {limit: 4294967295, window: 1s}, fail_mode: fail_open}
- {cost: {response_status: [4xx], reset_status: [2xx, 302]}, fixed_window: {limit: 1, window: 1s}, fail_mode: fail_open}
- {per: {a: host}, cost: {response_metadata: {"a:b": 1, "a:c": 0}, included: {"a:c": "a:b"}, final: "a:d", prices: [{when: {a: b}, response_metadata: {"a:b": 1}}]}, fixed_window: {limit: 1, window: 1s}, fail_mode: fail_open}
- {per: {a: host}, cost: {response_header: a, prices: [{when: {a: [b]}, response_header: {a: 0}, estimate: 1}]}, fixed_window: {limit: 4294967295, window: 1s}, fail_mode: fail_open}
- {cost: {response_header: a, times: 1}, fixed_window: {limit: 1, window: 1s}, fail_mode: fail_open}
- {match: {path_prefix: /a}, running: {limit: 1, for_at_most: 1s}, fail_mode: fail_open}
- {per: {a: {header: a, if_missing: skip, shared: true, ignore_case: true}, b: {jwt_claim: a}}, always: deny}
- {per: {a: {client_address: true, ipv4_prefix: 24, ipv6_prefix: 48}, b: {mtls_identity: true}, c: client_address}, always: deny}
- {cost: {header: a, refund_header: b}, token_bucket: {rate: 1/s, burst: 1}, fail_mode: fail_open, fallback_rate_per_process: 1/s}
- {cost: {response_header: a}, token_bucket: {refill_rate_micro_per_sec: 1, capacity_micro: 1000000}, fail_mode: fail_open}
- {cost: {response_metadata: "a:b"}, sliding_window: {limit: 1, window: 1s}, fail_mode: fail_open, fallback_rate_per_process_micro: 1}
- {match: {}, fixed_window: {limit: 4294967295, window_size_micro: 1}, fail_mode: fail_open, charge: always, min_cost: 1, max_cost: 1}
- {match: {}, fixed_window: {limit: 1, window: 1w, starts: sunday}, fail_mode: fail_open}
- match: {}
  fail_mode: fail_open
  limits:
    - {sliding_window: {limit: 1, window_size_micro: 1}, counts: cost, name: n}
    - {fixed_window: {limit: 1, window: 3mo, starts: may, time_zone: UTC, start_day: 2}}
- domain: d
  policies:
    - {endpoint_id: a, descriptor: [{key: k}], limits: [{name: r, token_bucket: {rate: 1/s}}], fail_mode: fail_open}
    - {endpoint_id: b, descriptor: [{key: l}], fixed_window: {limit: 1, window: 1mo}, fail_mode: fail_open, replaces: [a]}
  overrides:
    - {when: {k: [v]}, always: deny, until: "2030-01-01", response: {status: 403}}
    - {policy: a, when: {k: v}, limits: {r: {rate: 1/s, burst: 1}}}
    - {policy: b, when: {l: v}, limits: {b: {limit: 1, time_zone: UTC, start_day: 2}}}
- domain: d
  policies: [{endpoint_id: a, descriptor: [{key: k}], always: admit}]
  override_count: 0
- {domain: d, teams: [{directory: search, match: {path_prefix: /search}, if_invalid: skip}]}
