domain: mesh
policies:
- endpoint_id: usage
  match: {hosts: [api.test], path_prefix: /rewritten/usage}
  per: {tenant: {header: x-tenant}}
  cost: {response_metadata: "llm:tokens"}
  sliding_window: {limit: 5000000, window: 1d}
  fail_mode: fail_closed
