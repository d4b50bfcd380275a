tests:
  - name: the stricter limit denies nothing
    steps:
      - {request: GET /api/1, expect: {shadow_denied: [], headers: {x-ratelimit-remaining: 99}}}
      - {request: GET /api/2, expect: {status: 200, shadow_denied: [api.strict], headers: {x-ratelimit-remaining: 98}}}
