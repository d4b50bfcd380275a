# One budget for each user, across OpenAI, Anthropic and Gemini. The filters in envoy.yaml write the metadata.
domain: shop
policies:
  - endpoint_id: llm
    match:
      - {path: /v1/chat/completions}
      - {path: /v1/responses}
      - {path: /v1/embeddings}
      - {path: /v1/messages}
      - {path_prefix: /v1/models}
      - {path_prefix: /v1beta/models}
    per:
      user: {jwt_claim: email, ignore_case: true}
      model: {metadata: "llm:model", shared: true, if_missing: share}
    # Prices are in dollars for a million tokens, so the budget is in millionths of a dollar. These are examples.
    cost:
      # An unlisted or unclear model pays these prices. Keep each of them the highest.
      response_metadata: {"llm:input": 5, "llm:cached": 0.5, "llm:cache_write": 6.25, "llm:cache_write_long": 10, "llm:output": 25}
      included: {"llm:cached": "llm:input", "llm:cache_write": "llm:input", "llm:cache_write_long": "llm:input"}
      final: "llm:done"
      estimate: 100000
      prices:
        - when: {model: large}
          response_metadata: {"llm:input": 3, "llm:cached": 0.3, "llm:cache_write": 3.75, "llm:cache_write_long": 6, "llm:output": 15}
          estimate: 60000
        - when: {model: small}
          response_metadata: {"llm:input": 1, "llm:cached": 0.1, "llm:cache_write": 1.25, "llm:cache_write_long": 2, "llm:output": 5}
          estimate: 20000
    fixed_window: {limit: 50000000, window: 1mo}
    fail_mode: fail_closed
