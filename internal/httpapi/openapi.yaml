openapi: 3.0.3
info:
  title: ratelimit HTTP API
  version: "1"
  description: Checks requests and reads usage, with the same policies and counters as Envoy's rate limit calls.
security: [{}, {bearer: []}]
paths:
  /v1/check:
    post:
      operationId: check
      summary: Decide a request and charge it.
      requestBody: {$ref: "#/components/requestBodies/Request"}
      responses:
        "200":
          description: Allowed.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Verdict"}
        "429":
          description: Denied. Retry-After is missing if no waiting time is known.
          headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Verdict"}
        "503":
          description: Redis is unavailable and the policy fails closed, or the service cannot answer.
          headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
          content:
            application/json:
              schema: {oneOf: [{$ref: "#/components/schemas/Verdict"}, {$ref: "#/components/schemas/Error"}]}
        default: {$ref: "#/components/responses/Error"}
  /v1/usage:
    post:
      operationId: usage
      summary: Read every limit without charging.
      requestBody: {$ref: "#/components/requestBodies/Request"}
      responses:
        "200":
          description: The usage of each descriptor, in order.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Usage"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Error"}
  /v1/report:
    post:
      operationId: report
      summary: Charge a cost that is known only after the response.
      requestBody: {$ref: "#/components/requestBodies/Request"}
      responses:
        "202": {description: "Redis is unavailable. The service retries, so the client must not."}
        "204": {description: Done.}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Error"}
  /v1/refund:
    post:
      operationId: refund
      summary: Refund tokens.
      requestBody: {$ref: "#/components/requestBodies/Request"}
      responses:
        "204": {description: Done.}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Error"}
  /v1/release:
    post:
      operationId: release
      summary: Release a concurrency slot.
      requestBody: {$ref: "#/components/requestBodies/Request"}
      responses:
        "202": {description: "Redis is unavailable. The service retries, so the client must not."}
        "204": {description: Done.}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Error"}
components:
  securitySchemes:
    bearer: {type: http, scheme: bearer, description: Required if the service runs with --http-token-file.}
  headers:
    RetryAfter: {description: Seconds to wait., schema: {type: integer, minimum: 1}}
  requestBodies:
    Request:
      required: true
      content: {application/json: {schema: {$ref: "#/components/schemas/Request"}}}
  responses:
    Error:
      description: 400 for an invalid request, 401 without a valid token, 403 for a browser, 413 above 64 KiB, 500 for a bug.
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Unavailable:
      description: Redis, the policies or the token file are unavailable.
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
  schemas:
    Request:
      type: object
      additionalProperties: false
      required: [domain, descriptors]
      properties:
        domain: {type: string}
        descriptors: {type: array, minItems: 1, maxItems: 32, items: {$ref: "#/components/schemas/Descriptor"}}
        slot_id: {type: integer, description: "From check. Required by release, optional for report, invalid elsewhere."}
    Descriptor:
      type: object
      additionalProperties: false
      required: [entries]
      properties:
        entries: {type: array, minItems: 1, maxItems: 256, items: {$ref: "#/components/schemas/Entry"}}
        cost:
          type: integer
          format: int64
          minimum: 0
          maximum: 4294967295
          description: Optional for check, required by report and refund, ignored by usage and release.
        limit: {type: string, example: 100/h, description: The limit that Envoy sends with this descriptor.}
    Entry:
      type: object
      additionalProperties: false
      required: [key, value]
      properties:
        key: {type: string}
        value: {type: string}
    Verdict:
      type: object
      required: [allowed, decision, cause, degraded, descriptors]
      properties:
        allowed: {type: boolean}
        decision: {$ref: "#/components/schemas/Decision"}
        cause: {type: string, description: Why the store did not decide.}
        degraded: {type: boolean, description: Redis was unavailable.}
        policy: {type: string, description: The policy that denied or has the least left. Missing if none matches.}
        shadow_decision: {$ref: "#/components/schemas/Decision"}
        retry_after_seconds: {type: integer, format: int64}
        slot_id: {type: integer, description: Send it to release when the request ends.}
        descriptors: {type: array, items: {$ref: "#/components/schemas/Status"}}
    Decision:
      type: string
      enum: [ALLOWED, RATE_LIMITED, FAIL_CLOSED, CIRCUIT_OPEN, REDIS_TIMEOUT, REDIS_CONNECTION_ERROR,
        REDIS_NOSCRIPT_RETRY, EMERGENCY_LOCAL_LIMIT]
    Status:
      type: object
      required: [allowed]
      properties:
        allowed: {type: boolean}
        limit: {$ref: "#/components/schemas/NearestLimit"}
    NearestLimit:
      type: object
      description: The enforced rate limit that is nearest to denying.
      required: [name, limit, remaining, reset_seconds]
      properties:
        name: {type: string}
        limit: {type: integer, format: int64}
        remaining: {type: integer, format: int64}
        reset_seconds: {type: integer, format: int64}
    Usage:
      type: object
      required: [descriptors]
      properties:
        descriptors: {type: array, items: {$ref: "#/components/schemas/DescriptorUsage"}}
    DescriptorUsage:
      type: object
      required: [policies]
      properties:
        policies: {type: array, items: {$ref: "#/components/schemas/PolicyUsage"}}
    PolicyUsage:
      type: object
      required: [policy, shadow, limits]
      properties:
        policy: {type: string}
        shadow: {type: boolean}
        always: {type: string, enum: [admit, deny], description: Requests get this answer regardless of usage.}
        limits: {type: array, items: {$ref: "#/components/schemas/LimitUsage"}}
        blocked_seconds: {type: integer, minimum: 1, description: How long block_for still denies requests.}
    LimitUsage:
      type: object
      required: [name, algorithm, limit, remaining, debt, reset_seconds]
      properties:
        name: {type: string}
        algorithm: {type: string, enum: [token_bucket, sliding_window, fixed_window, running]}
        limit: {type: integer, format: int64}
        remaining: {type: integer, format: int64}
        debt: {type: integer, format: int64, description: Usage above the limit.}
        reset_seconds: {type: integer, format: int64, description: Time until more is left.}
    Error:
      type: object
      required: [error]
      properties:
        error: {type: string}
