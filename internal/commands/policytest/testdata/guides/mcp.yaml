tests:
  - name: each tool has a limit
    steps:
      - {request: POST http://mcp.example/mcp, metadata: &deploy {"envoy.filters.http.mcp:method": tools/call, "envoy.filters.http.mcp:params:name": deploy}, expect: 200}
      - {request: POST http://mcp.example/mcp, metadata: *deploy, expect: {status: 429, headers: {retry-after: 3600}}}
      - {request: POST http://mcp.example/mcp, metadata: &search {<<: *deploy, "envoy.filters.http.mcp:params:name": search}, repeat: 2, expect: 200}
      - {request: POST http://mcp.example/mcp, metadata: *search, expect: 429}
      - {request: POST http://mcp.example/mcp, metadata: {"envoy.filters.http.mcp:method": tools/list}, expect: {status: 200, policies: []}}
