# Both protocols in one Envoy, for the policies in envoy/policies. PDFTalk uses RLS, one call per request, because pages are its
# cost. Resumint has a quota, so Envoy decides by itself. docs/reference/rlqs.md explains it, and `make run QUOTAS=1` runs it.
admin:
  address: {socket_address: {address: 127.0.0.1, port_value: 9901}}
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
          use_remote_address: true
          # A backend must not see another path than the one by which the limit was chosen.
          normalize_path: true
          merge_slashes: true
          path_with_escaped_slashes_action: REJECT_REQUEST
          access_log:
          - name: envoy.access_loggers.stdout
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
              log_format: {text_format_source: {inline_string: "%ROUTE_NAME% %RESPONSE_CODE% %RESPONSE_CODE_DETAILS%\n"}}
          http_filters:
          # Sets x-tenant from a validated token, and removes one that a client has sent. Put your issuer here.
          - name: envoy.filters.http.jwt_authn
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
              providers:
                trial:
                  issuer: https://issuer.trial.invalid
                  audiences: [mesh]
                  require_expiration: true
                  from_headers: [{name: authorization, value_prefix: "Bearer "}]
                  local_jwks: {filename: /etc/envoy/keys/jwks.json}
                  claim_to_headers: [{header_name: x-tenant, claim_name: sub}]
              rules: [{match: {prefix: /}, requires: {provider_name: trial}}]

          # Each route switches on the filters that it needs.
          - name: pages
            disabled: true
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
              mutations: {request_mutations: [{append: {header: {key: x-pages, value: "1"}, append_action: ADD_IF_ABSENT}}]}
          - name: ask.pdftalk
            disabled: true
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: mesh
              timeout: 0.25s
              failure_mode_deny: true
              status_on_error: {code: ServiceUnavailable}
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              rate_limit_service:
                transport_api_version: V3
                grpc_service:
                  envoy_grpc: {cluster_name: ratelimit, authority: ratelimit}
                  initial_metadata: [{key: x-envoy-retry-on, value: refused-stream}] # Repeats a call that has met a GOAWAY.
              rate_limits:
              - actions: &ingest
                - generic_key: {descriptor_key: endpoint_id, descriptor_value: pdftalk.ingest}
                - request_headers: {header_name: x-tenant, descriptor_key: tenant}
                hits_addend: {format: "%REQ(x-pages)%"}
              - actions: *ingest
                apply_on_stream_done: true
                hits_addend: {format: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:running)%", is_negative_hits: true}

          - name: quota.resumint
            disabled: true
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.rate_limit_quota.v3.RateLimitQuotaFilterConfig
              domain: mesh
              rlqs_server: {envoy_grpc: {cluster_name: ratelimit, authority: ratelimit}}
              bucket_matchers:
                on_no_match:
                  action:
                    name: bucket
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.rate_limit_quota.v3.RateLimitQuotaBucketSettings
                      reporting_interval: 5s
                      bucket_id_builder:
                        bucket_id_builder:
                          endpoint_id: {string_value: resumint.tailor}
                          tenant:
                            custom_value:
                              name: tenant
                              typed_config: {"@type": type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput, header_name: x-tenant}
                      deny_response_settings: {response_headers_to_add: [{header: {key: retry-after, value: "1"}}]}
                      # For each tenant, if the service is down until its assignment ends.
                      expired_assignment_behavior:
                        expired_assignment_behavior_timeout: 31536000s
                        fallback_rate_limit: {token_bucket: {max_tokens: 2, tokens_per_fill: 2, fill_interval: 1s}}
          # A tenant that is new while the service is down has no assignment. This bounds all tenants of this Envoy together,
          # at all times: set it to what Resumint bears.
          - name: meter
            disabled: true
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
              stat_prefix: resumint
              filter_enabled: {default_value: {numerator: 100}}
              filter_enforced: {default_value: {numerator: 100}}
              token_bucket: {max_tokens: 500, tokens_per_fill: 500, fill_interval: 1s}

          # Both filters let a request pass that lacks a value, such as a token without a tenant. This denies it (403), and
          # also every request of a route that has no limit.
          - name: proof
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
              rules:
                policies:
                  counted:
                    permissions: [{any: true}]
                    principals:
                    - sourced_metadata:
                        metadata_matcher: {filter: envoy.filters.http.ratelimit, path: [{key: decision}], value: {present_match: true}}
                    - sourced_metadata:
                        metadata_matcher: {filter: envoy.extensions.http_filters.rate_limit_quota.bucket, path: [{key: tenant}], value: {present_match: true}}
                  # Envoy does not call the service for redirects and direct responses: !has(xds.cluster_name).
                  not_proxied:
                    permissions: [{any: true}]
                    principals: [{any: true}]
                    condition:
                      call_expr:
                        function: "!_"
                        args: [{select_expr: {operand: {ident_expr: {name: xds}}, field: cluster_name, test_only: true}}]
          - name: envoy.filters.http.router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}

          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - name: pdftalk
                match: {path_separated_prefix: /pdftalk}
                route: {cluster: pdftalk}
                typed_per_filter_config:
                  pages: &enabled {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, config: {}}
                  ask.pdftalk: *enabled
              - name: resumint
                match: {path_separated_prefix: /resumint}
                route: {cluster: resumint}
                typed_per_filter_config: {quota.resumint: *enabled, meter: *enabled}

  clusters:
  - name: ratelimit
    type: STRICT_DNS
    load_assignment:
      cluster_name: ratelimit
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: ratelimit, port_value: 8081}}}}]}]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options: {max_concurrent_streams: 65536, max_outbound_frames: 262144, max_outbound_control_frames: 262144,
            connection_keepalive: {interval: 10s, timeout: 2s}}
    # With Envoy's default of 1,024, the calls of a larger burst fail.
    circuit_breakers: {thresholds: [{max_requests: 65536, max_pending_requests: 65536, max_retries: 65536}]}
    health_checks:
    - {timeout: 0.5s, interval: 1s, no_traffic_interval: 1s, unhealthy_threshold: 2, healthy_threshold: 1, grpc_health_check: {}}
    common_lb_config: {healthy_panic_threshold: {value: 0}}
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
