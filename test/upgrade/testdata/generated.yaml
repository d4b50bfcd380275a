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
overrides:
  - {policy: pages, when: {tenant: [large]}, limits: {pages: 1000}}
  - {when: {tenant: [blocked]}, always: deny}
