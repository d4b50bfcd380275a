tests:
  - name: the usage replaces the estimate, at the prices of the model
    steps:
      - request: &chat POST /v1/chat/completions
        claims: &ann {email: ann@example.com}
        metadata: {"llm:model": large}
        response: &usage {metadata: {"llm:input": 100, "llm:cached": 40, "llm:output": 200}}
        expect: {headers: {x-ratelimit-remaining: 5000}}
      - {request: *chat, claims: *ann, metadata: {"llm:model": small}, response: *usage, expect: {headers: {x-ratelimit-remaining: 5808}}}
      - {request: *chat, claims: *ann, response: *usage, expect: {headers: {x-ratelimit-remaining: 744}}}
      - {request: POST /v1/responses, claims: *ann, metadata: {"llm:model": large}, expect: {status: 429, headers: {x-ratelimit-remaining: 2552}}}
