tests:
  - name: two requests run concurrently
    steps:
      - {request: GET /slow, duration: 5min, expect: 200}
      - {request: GET /slow, duration: 1min, expect: 200}
      - {request: GET /report, expect: 429}
      - {wait: 1min}
      - {request: GET /report, expect: 200}
