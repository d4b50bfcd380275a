# Envoy in front of two services, PDFTalk and Resumint, with ratelimit beside it.
#
# docker-compose.yaml uses this file as it is. `make run` and the tests change only its addresses (envoy.go). It was tested
# with Envoy 1.40.
#
# To take a part into your own configuration, look for its number:
#
#   [1] who is calling                              jwt_authn: the tenant comes from a validated token
#   [2] what the request costs                      header_mutation: the number of pages
#   [3] ask the service; without an answer: 503     ratelimit.fail_closed
#   [4] ask the service; without an answer: pass    ratelimit.fail_open
#   [5] limit what passed without an answer         local_ratelimit.undecided
#   [6] refuse what the service did not decide      rbac.decided
#   [7] what clients read in a refusal              local_reply_config
#   [8] where the service is                        cluster "ratelimit"
#   [9] concurrency limit                           apply_on_stream_done: releases the slot of a request
#
# How [5] and [6] find such requests: every answer of the service puts `decision` into the dynamic metadata, which no client
# can set. If it is missing, the service was down, or Envoy has dropped a descriptor and did not ask.

# Metrics, /config_dump and /ready. Do not publish this port: anybody who reaches it can stop Envoy.
admin: {address: {socket_address: {address: 127.0.0.1, port_value: 9901}}}

static_resources:
  listeners:
  - name: edge
    address: {socket_address: {address: 0.0.0.0, port_value: 10000}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          # No proxy is in front of this Envoy: use the address of the connection, and drop x-envoy-* headers of clients.
          use_remote_address: true
          # The path selects the route, and the route the limit. So other spellings of a path, such as //pdftalk,
          # /x/../pdftalk and /%70dftalk, must lead to the same route. Routes ignore case for the same reason.
          normalize_path: true
          merge_slashes: true
          path_with_escaped_slashes_action: REJECT_REQUEST
          access_log:
          - name: envoy.access_loggers.stdout
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
              # One line for each request, without its query and without the identity of the client.
              log_format:
                text_format_source:
                  inline_string: "%START_TIME(%H:%M:%S.%3f)% %REQ(:METHOD)% %PATH(NQ)% %RESPONSE_CODE%
                    decision=%DYNAMIC_METADATA(envoy.filters.http.ratelimit:decision)%
                    cause=%DYNAMIC_METADATA(envoy.filters.http.ratelimit:cause)%
                    endpoint=%DYNAMIC_METADATA(envoy.filters.http.ratelimit:endpoint_id)%
                    route=%ROUTE_NAME% flags=%RESPONSE_FLAGS% details=%RESPONSE_CODE_DETAILS% %DURATION%ms\n"

          # [7] The first mapper that matches writes the body. Only answers of Envoy itself are changed, not a 429 or 503
          # of a backend.
          local_reply_config:
            mappers:
            # Redis or the service is down: [3] sets the flag RLSE when it has no decision.
            - filter: {response_flag_filter: {flags: [RLSE]}}
              status_code: 503
              body: {inline_string: '{"detail": "rate limiter unavailable"}'}
              body_format_override: &json
                text_format_source: {inline_string: "%LOCAL_REPLY_BODY%"}
                content_type: application/json
              headers_to_add: &retry_soon
              - header: {key: retry-after, value: "1"}
                append_action: OVERWRITE_IF_EXISTS_OR_ADD
            # The same answer for `ratelimit serve --deny=over_limit`, which denies without a gRPC error.
            - filter:
                metadata_filter:
                  matcher:
                    filter: envoy.filters.http.ratelimit
                    path: [{key: decision}]
                    value: {string_match: {safe_regex: {regex: FAIL_CLOSED|CIRCUIT_OPEN}}}
                  match_if_key_not_found: false
              status_code: 503
              body: {inline_string: '{"detail": "rate limiter unavailable"}'}
              body_format_override: *json
              headers_to_add: *retry_soon
            # [5] refused the request. Only the details tell this 429 from that of the service.
            - filter:
                extension_filter:
                  name: envoy.access_loggers.extension_filters.cel
                  typed_config:
                    "@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                    expression: response.code_details == 'local_rate_limited'
              body: {inline_string: '{"detail": "rate limit exceeded", "decision": "EMERGENCY_LOCAL_LIMIT"}'}
              body_format_override: *json
            # The service refused the request. Its headers (retry-after, x-ratelimit-*) stay.
            - filter:
                status_code_filter:
                  comparison: {op: EQ, value: {default_value: 429, runtime_key: local_reply.status_429}}
              body: {inline_string: '{"detail": "rate limit exceeded"}'}
              body_format_override: *json
            # [6] refused the request, because the service did not decide it.
            - filter:
                extension_filter:
                  name: envoy.access_loggers.extension_filters.cel
                  typed_config:
                    "@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                    expression: response.code_details.startsWith('rbac_access_denied')
              body: {inline_string: '{"detail": "request carries no rate limit identity"}'}
              body_format_override: *json
            # [1] refused the request. The reason stays in the access log, so that it does not help to forge tokens.
            # Envoy answers 403 to a token for another audience; here 403 is for requests that [6] refuses.
            - filter:
                extension_filter:
                  name: envoy.access_loggers.extension_filters.cel
                  typed_config:
                    "@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                    expression: response.code_details.startsWith('jwt_authn_access_denied')
              status_code: 401
              body: {inline_string: '{"detail": "a valid token is required"}'}
              body_format_override: *json

          http_filters:
          # [1] Every request needs a valid token, or gets a 401. If tokens were optional, a client could leave its token out
          # to get a second bucket. With a real issuer, use remote_jwks instead of local_jwks.
          - name: envoy.filters.http.jwt_authn
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
              providers:
                trial:
                  issuer: https://issuer.trial.invalid
                  audiences: [mesh]
                  require_expiration: true
                  # The subject is the tenant, so a token without one is invalid.
                  subjects: {safe_regex: {regex: "(?s).+"}}
                  # Only this header: a token in the query would end up in logs.
                  from_headers: [{name: authorization, value_prefix: "Bearer "}]
                  local_jwks: {filename: /etc/envoy/keys/jwks.json}
                  payload_in_metadata: payload
                  # Tells the backends who is calling. The filter removes a header of this name that a client has sent.
                  claim_to_headers: [{header_name: x-tenant, claim_name: sub}]
              rules:
              - match: {prefix: /}
                requires: {provider_name: trial}

          # [2] Does nothing by default. The route /pdftalk uses it.
          - name: envoy.filters.http.header_mutation
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation

          # [3] and [4] are the same filter twice, because failure_mode_deny cannot be set for a route. A route uses the one
          # that it names in typed_per_filter_config.
          - name: envoy.filters.http.ratelimit.fail_closed
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: mesh
              failure_mode_deny: true
              # The default is 500.
              status_on_error: {code: ServiceUnavailable}
              stat_prefix: fail_closed
              # Without these, a runtime key could switch the filter off, and the rbac filter would deny all.
              filter_enabled: &always {default_value: {numerator: 100}}
              filter_enforced: *always
              # Time for a burst, and for the 20 ms that the service may wait for Redis. Envoy's default of 20 ms is too short.
              timeout: &timeout 0.250s
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              # A limited gRPC client sees RESOURCE_EXHAUSTED; the default, UNAVAILABLE, invites retries.
              rate_limited_as_resource_exhausted: true
              rate_limit_service: &service
                transport_api_version: V3
                grpc_service:
                  envoy_grpc: {cluster_name: ratelimit, authority: ratelimit}
                  # Ask another replica only if the first did not get the request, or it could be counted twice.
                  # max_interval is also the time limit of each try.
                  retry_policy:
                    retry_on: connect-failure,refused-stream
                    num_retries: 1
                    retry_back_off: {base_interval: 0.001s, max_interval: *timeout}
          - name: envoy.filters.http.ratelimit.fail_open
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: mesh
              failure_mode_deny: false
              stat_prefix: fail_open
              filter_enabled: *always
              filter_enforced: *always
              timeout: *timeout
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              rate_limited_as_resource_exhausted: true
              rate_limit_service: *service

          # [5] Does nothing by default. Routes that fail open set a limit, see /resumint.
          - name: envoy.filters.http.local_ratelimit.undecided
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
              stat_prefix: undecided

          # [6] Does nothing by default. The virtual host has the rule, and routes that fail open remove it.
          - name: envoy.filters.http.rbac.decided
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC

          - name: envoy.filters.http.router
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router

          route_config:
            name: edge
            virtual_hosts:
            - name: all
              domains: ["*"]
              # For routes without a limit of their own, such as one that is added later: they are limited as endpoint
              # "default", and fail closed.
              typed_per_filter_config:
                envoy.filters.http.ratelimit.fail_closed:
                  "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimitPerRoute
                  rate_limits:
                  - actions:
                    - generic_key: {descriptor_key: endpoint_id, descriptor_value: default}
                envoy.filters.http.rbac.decided:
                  "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
                  rbac:
                    rules:
                      action: ALLOW
                      policies:
                        decided:
                          permissions: [{any: true}]
                          principals:
                          - sourced_metadata:
                              metadata_source: DYNAMIC
                              metadata_matcher:
                                filter: envoy.filters.http.ratelimit
                                path: [{key: decision}]
                                value: {present_match: true}
                        # Envoy does not call the service for redirects and direct responses: !has(xds.cluster_name).
                        not_proxied:
                          permissions: [{any: true}]
                          principals: [{any: true}]
                          condition:
                            call_expr:
                              function: "!_"
                              args: [{select_expr: {operand: {ident_expr: {name: xds}}, field: cluster_name, test_only: true}}]
              routes:
              # PDFTalk reads scanned pages, which is expensive. It fails closed, and pages are counted, not requests.
              - name: pdftalk
                match: {path_separated_prefix: /pdftalk, case_sensitive: false}
                route: {cluster: pdftalk}
                typed_per_filter_config:
                  # [2] Whatever is not a number from 1 to 999999 becomes 1. Otherwise Envoy would drop the descriptor, and
                  # [6] would refuse the request. The backend gets the same header, and must not read more pages.
                  envoy.filters.http.header_mutation:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutationPerRoute
                    mutations:
                      request_mutations:
                      - append:
                          append_action: OVERWRITE_IF_EXISTS_OR_ADD
                          header:
                            key: x-pages
                            value: "%CEL('x-pages' in request.headers && request.headers['x-pages'].matches('^[1-9][0-9]{0,5}$') ? request.headers['x-pages'] : '1')%"
                  envoy.filters.http.ratelimit.fail_closed:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimitPerRoute
                    rate_limits:
                    - actions: &ingest
                      - generic_key: {descriptor_key: endpoint_id, descriptor_value: pdftalk.ingest}
                      # No default_value: with a wrong path or a numeric claim, all tenants would silently share it.
                      - metadata: &tenant
                          descriptor_key: tenant
                          metadata_key: {key: envoy.filters.http.jwt_authn, path: [{key: payload}, {key: sub}]}
                      hits_addend: {format: "%REQ(x-pages)%"}
                    # [9] The service gives a number to each request that it admits, and gets it back at the end. A request
                    # that it refused has none, and Envoy then sends nothing.
                    - actions: *ingest
                      apply_on_stream_done: true
                      hits_addend:
                        format: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:running)%"
                        is_negative_hits: true

              # Resumint tailors résumés while a person waits. It fails open, at a lower rate.
              - name: resumint
                match: {path_separated_prefix: /resumint, case_sensitive: false}
                route: {cluster: resumint}
                typed_per_filter_config:
                  envoy.filters.http.ratelimit.fail_open:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimitPerRoute
                    rate_limits:
                    - actions:
                      - generic_key: {descriptor_key: endpoint_id, descriptor_value: resumint.tailor}
                      - metadata: *tenant
                  # Remove the defaults of the virtual host. With the first, both filters would ask, and the route would
                  # fail closed. The second would refuse requests while the service is down.
                  envoy.filters.http.ratelimit.fail_closed:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimitPerRoute
                  envoy.filters.http.rbac.decided:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
                  # [5] Only requests without a decision match the descriptor below, and are limited.
                  envoy.filters.http.local_ratelimit.undecided:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
                    stat_prefix: undecided
                    filter_enabled: {default_value: {numerator: 100, denominator: HUNDRED}}
                    filter_enforced: {default_value: {numerator: 100, denominator: HUNDRED}}
                    always_consume_default_token_bucket: false
                    # Envoy requires a bucket for all other requests. This one never limits.
                    token_bucket: {max_tokens: 1000000000, tokens_per_fill: 1000000000, fill_interval: 1s}
                    rate_limits:
                    - actions:
                      - metadata:
                          descriptor_key: decision
                          source: DYNAMIC
                          metadata_key: {key: envoy.filters.http.ratelimit, path: [{key: decision}]}
                          default_value: none
                    descriptors:
                    - entries: [{key: decision, value: none}]
                      # For all tenants together, in each Envoy. Take fallback_rate_per_process of the endpoint, divided
                      # by the number of Envoys.
                      token_bucket: {max_tokens: 2, tokens_per_fill: 2, fill_interval: 1s}
                    response_headers_to_add: *retry_soon

              # This route has no limit of its own, so it is limited as endpoint "default". There is no route for all other
              # paths: with one, a spelling of /resumint that only the backend understands would have the limit of "default".
              - name: about
                match: {path_separated_prefix: /about, case_sensitive: false}
                route: {cluster: resumint}

  clusters:
  # [8] In Kubernetes, name a headless Service, so that Envoy sees every replica. With a ClusterIP, each worker of Envoy
  # keeps its connection to one of them.
  - name: ratelimit
    type: STRICT_DNS
    connect_timeout: 0.25s
    lb_policy: LEAST_REQUEST
    load_assignment:
      cluster_name: ratelimit
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: ratelimit, port_value: 8081}}}}]}]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options:
            # An Envoy that stops opens no further connection, so all its releases of slots must fit on one.
            max_concurrent_streams: 65536
            # With the defaults, a burst of 5,000 calls, or the resets of 1,000, can close the connection.
            max_outbound_frames: 262144
            max_outbound_control_frames: 262144
            # Notice within seconds that a replica is gone without closing its connections.
            connection_keepalive: {interval: 10s, timeout: 2s, connection_idle_interval: 5s}
    # If all replicas are unhealthy, fail at once. By default Envoy would ask them nevertheless, and every request would
    # wait for the timeout.
    common_lb_config: {healthy_panic_threshold: {value: 0}}
    ignore_health_on_host_removal: true
    health_checks:
    - timeout: 0.5s
      interval: 1s
      no_traffic_interval: 1s        # The default of 60 s is too long to notice a dead replica.
      unhealthy_interval: 0.25s      # How soon Envoy uses a replica again.
      unhealthy_threshold: 2
      healthy_threshold: 1
      grpc_health_check: {service_name: envoy.service.ratelimit.v3.RateLimitService}
    # Eject a replica if it cannot be reached or does not answer in time, but not for gRPC errors: the service answers
    # with one when it refuses a request without Redis.
    outlier_detection:
      split_external_local_origin_errors: true
      consecutive_local_origin_failure: 5
      enforcing_consecutive_5xx: 0
      enforcing_success_rate: 0
      interval: 2s
      base_ejection_time: 5s
      max_ejection_percent: 50       # Never eject a single replica, or more than half of them.
    # Requests above these numbers fail. A burst or one slow moment reaches the default of 1024.
    circuit_breakers:
      thresholds: [{max_connections: 1024, max_pending_requests: 65536, max_requests: 65536, max_retries: 65536, track_remaining: true}]

  - name: pdftalk
    type: STRICT_DNS
    load_assignment:
      cluster_name: pdftalk
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: pdftalk, port_value: 8080}}}}]}]
  - name: resumint
    type: STRICT_DNS
    load_assignment:
      cluster_name: resumint
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: resumint, port_value: 8080}}}}]}]
