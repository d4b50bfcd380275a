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
    cost: {response_metadata: "llm:tokens", estimate: 500}
    sliding_window: {limit: 1000, window: 1h}
    fail_mode: fail_closed
