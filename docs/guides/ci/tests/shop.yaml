tests:
  - name: a client gets 100 per hour
    date: 2027-01-01
    steps:
      - {request: POST /ocr, client_address: 192.0.2.7, repeat: 100, expect: 200}
      - {request: POST /ocr, client_address: 192.0.2.7, expect: {status: 429, policy: ocr}}
      - {wait: 2h}
      - {request: POST /ocr, client_address: 192.0.2.7, expect: 200}
  - name: without Redis, only OCR stops
    steps:
      - {redis: down}
      - {request: POST /ocr, client_address: 192.0.2.7, expect: 503}
      - {request: GET /health, expect: {status: 200, policies: []}}
