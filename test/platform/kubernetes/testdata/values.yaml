# What the tests set. Their cluster shares two cores, so the budget is larger than it would be elsewhere.
flags: [--budget=900ms]
resources: {requests: {cpu: 100m}} # Several installations roll at the same time, and each Redis pod needs room on one node.
clients: [{podSelector: {matchLabels: {app: envoy}}}]
policies: |
  domain: mesh
  policies:
    - {endpoint_id: open, descriptor: [{key: remote_address}], token_bucket: {rate: 1000/s}, fail_mode: fail_open}
    - {endpoint_id: closed, descriptor: [{key: tenant}], token_bucket: {rate: 1000/s}, fail_mode: fail_closed}
    - endpoint_id: once
      descriptor: [{key: tenant, value: "once-*"}]
      sliding_window: {limit: 1, window: 1d}
      fail_mode: fail_closed
    - {endpoint_id: blocked, descriptor: [{key: tenant, value: blocked-before}], always: deny}
