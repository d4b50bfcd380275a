tests:
  - name: a tenant keeps its usage when its plan changes
    steps:
      - {request: GET /api/1, claims: {org: globex}, repeat: 2, expect: 200}
      - {request: GET /api/3, claims: {org: globex}, expect: {status: 429, headers: {x-ratelimit-remaining: 0}}}
      - {request: GET /api, claims: {org: globex, plan: pro}, expect: {status: 200, headers: {x-ratelimit-remaining: 17}}}
      - {request: GET /api, claims: {org: acme, plan: pro}, expect: {status: 200, headers: {x-ratelimit-remaining: 49}}}
