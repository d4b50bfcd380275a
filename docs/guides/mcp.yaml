domain: shop
policies:
  - endpoint_id: tools
    match:
      hosts: [mcp.example]
      metadata: {"envoy.filters.http.mcp:method": [tools/call, __jsonrpc_response]}
    per:
      client: client_address
      tool: {metadata: "envoy.filters.http.mcp:params:name", if_missing: skip}
    sliding_window: {limit: 2, window: 1h}
    fail_mode: fail_open
overrides:
  - {policy: tools, when: {tool: deploy}, limits: {tools: 1}}
