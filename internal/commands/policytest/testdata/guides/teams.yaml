tests:
  - name: a team's policy covers only its own routes
    steps:
      - {request: GET /search/1, repeat: 2, expect: 200}
      - {request: GET /search/3, expect: {status: 429, policy: search.all}}
      - {request: GET /ocr, expect: {status: 200, policies: [address]}}
