domain: mesh
policies:
  - endpoint_id: search
    descriptor: [{key: endpoint_id, value: search}, {key: tenant}]
    token_bucket: {rate: 10/s}
    fail_mode: fail_open
