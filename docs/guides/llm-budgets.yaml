domain: shop
policies:
  - endpoint_id: llm
    match: [{path: /v1/chat/completions}, {path: /v1/responses}]
    per:
      user: {jwt_claim: email, ignore_case: true}
      model: {metadata: "llm:model", shared: true, if_missing: share}
    # Prices are in dollars for a million tokens, so the budget is in millionths of a dollar.
    cost:
      response_metadata: {"llm:input": 3, "llm:cached": 0.3, "llm:output": 15}
      included: {"llm:cached": "llm:input"}
      final: "llm:done"
      estimate: 5000
      prices:
        - when: {model: small}
          response_metadata: {"llm:input": 1, "llm:cached": 0.1, "llm:output": 5}
          estimate: 1000
    sliding_window: {limit: 10000, window: 1h}
    fail_mode: fail_closed
