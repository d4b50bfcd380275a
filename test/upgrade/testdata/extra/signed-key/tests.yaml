tests:
  - name: a key can have commas
    steps:
      - {request: GET /, headers: {authorization: Bearer abc}, expect: 200}
      - {request: GET /, headers: {authorization: "AWS4-HMAC-SHA256 Credential=KEY/eu/s3, SignedHeaders=host, Signature=ab"}, expect: 200}
      - {request: GET /, headers: {authorization: 'Digest username="ann", realm="shop"'}, expect: 200}
