tests:
  - name: a burst waits, and only the 20th 429 of the provider pauses all requests
    steps:
      - {request: GET http://api.mail.example/send, repeat: 251, expect: 200}
      - {request: GET http://api.mail.example/send, expect: {status: 429, policy: mail-provider}}
      - {wait: 6s}
      - {request: GET http://api.mail.example/busy, repeat: 19, response: {status: 429}, expect: {status: 429, headers: {x-envoy-ratelimited: null}}}
      - {wait: 1s} # A response counts only after its request has waited.
      - {request: GET http://api.mail.example/send, expect: 200}
      - {request: GET http://api.mail.example/busy, response: {status: 429}, expect: {status: 429, headers: {x-envoy-ratelimited: null}}}
      - {wait: 1s}
      - {request: GET http://api.mail.example/send, expect: {status: 429, policy: mail-pause, headers: {x-envoy-ratelimited: true}}}
      - {wait: 31s}
      - {request: GET http://api.mail.example/send, expect: 200}
