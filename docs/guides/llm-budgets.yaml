domain: shop
policies:
  - endpoint_id: embeddings
    match: {path: /v1/embeddings}
    per: {org: {jwt_claim: org}}
    cost: {response_header: x-tokens, estimate: 100}
    sliding_window: {limit: 1000, window: 1h}
    fail_mode: fail_closed
  - endpoint_id: chat
    match: {path: /v1/chat}
    per: {org: {jwt_claim: org}}
    # In millionths of a dollar: a million input tokens cost $3, and a million output tokens $15.
    cost: {response_metadata: {"llm:input": 3, "llm:output": 15}, estimate: 5000}
    sliding_window: {limit: 10000, window: 1h}
    fail_mode: fail_closed
