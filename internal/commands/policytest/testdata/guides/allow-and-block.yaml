tests:
  - name: the lists win over the limit
    steps:
      - {request: GET /api/1, expect: 200}
      - {request: GET /api/2, expect: 429}
      - {request: GET /healthz, expect: {status: 200, policies: []}}
      - {request: GET /api/1, client_address: 10.1.2.3, repeat: 2, expect: {status: 200, policies: []}}
      - {request: GET /healthz, client_address: 203.0.113.7, expect: {status: 429, denied_for: denylist}}
