domain: shop
policies:
  - endpoint_id: pages
    match: {path: /pages}
    per: {tenant: {header: x-tenant}}
    cost: {header: x-pages}
    sliding_window: {limit: 100, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: running
    match: {path: /running}
    per: {tenant: {header: x-tenant}}
    running: {limit: 1, for_at_most: 10min}
    fail_mode: fail_closed
  - endpoint_id: reported
    match: {path: /reported}
    per: {tenant: {header: x-tenant}}
    cost: {response_header: x-tokens}
    sliding_window: {limit: 100, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: refunded
    match: {path: /refunded}
    per: {tenant: {header: x-tenant}}
    cost: {header: x-pages, refund_header: x-tokens}
    sliding_window: {limit: 100, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: claim
    match: {path: /claim}
    per: {org: {jwt_claim: org, if_missing: share}}
    sliding_window: {limit: 100, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: address
    match: {path: /address}
    per: {client: client_address}
    sliding_window: {limit: 100, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: pair
    match: {path: /pair}
    per: {tenant: {header: x-tenant, if_missing: share}, client: client_address}
    sliding_window: {limit: 100, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: open
    match: {path: /open}
    sliding_window: {limit: 100, window: 1d}
    fail_mode: fail_open
    fallback_rate_per_process: 1/h
overrides:
  - {policy: pages, when: {tenant: [large]}, limits: {pages: 1000}}
  - {when: {tenant: [blocked]}, always: deny}
