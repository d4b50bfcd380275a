# The output of the release c859401 for a listener with only the router.
static_resources:
  listeners:
  - name: a
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          http_filters:
          - name: ratelimit.generated.peer # Notes who has connected.
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
              mutations:
                request_mutations:
                - remove: x-ratelimit-peer-address
                - append: {header: {key: x-ratelimit-peer-address, value: "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%"}}
          - name: ratelimit.generated # Generated from the policies: do not edit.
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: "mesh"
              timeout: 0.05s
              failure_mode_deny: false # The filters below apply each policy's fail_mode.
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              rate_limit_service:
                transport_api_version: V3
                grpc_service: {envoy_grpc: {cluster_name: "ratelimit.generated", authority: ratelimit}}
              rate_limits:
              - actions:
                - header_value_match:
                    descriptor_key: endpoint_id
                    descriptor_value: "a"
                    headers:
                    - {name: ":path", string_match: {safe_regex: {regex: "(?i)/ocr(?:[?;/]\\C*)?"}}}
                - extension:
                    name: expr
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
                      descriptor_key: "ip"
                      text: "'x-ratelimit-peer-address' in request.headers ? request.headers['x-ratelimit-peer-address'] : ''"
          - name: ratelimit.generated.fail_open # Limits these requests in this Envoy if the service gave no decision.
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
              stat_prefix: ratelimit_fallback
              filter_enabled: {default_value: {numerator: 100}}
              filter_enforced: {default_value: {numerator: 100}}
              max_dynamic_descriptors: 10000
              rate_limits:
              - actions:
                - header_value_match:
                    descriptor_key: endpoint_id
                    descriptor_value: "a"
                    headers:
                    - {name: ":path", string_match: {safe_regex: {regex: "(?i)/ocr(?:[?;/]\\C*)?"}}}
                - metadata:
                    descriptor_key: decision
                    default_value: none
                    metadata_key: {key: envoy.filters.http.ratelimit, path: [{key: decision}]}
                - extension:
                    name: expr
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
                      descriptor_key: "proxied"
                      text: "has(xds.cluster_name)"
                - extension:
                    name: expr
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
                      descriptor_key: "ip"
                      text: "'x-ratelimit-peer-address' in request.headers ? request.headers['x-ratelimit-peer-address'] : ''"
              descriptors:
              - entries: [{key: endpoint_id, value: "a"}, {key: decision, value: none}, {key: proxied, value: "true"}, {key: "ip"}]
                token_bucket: {max_tokens: 1, tokens_per_fill: 1, fill_interval: 1s}
          - name: ratelimit.generated.cleanup # Hides that from the backend.
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
              mutations:
                request_mutations:
                - remove: x-ratelimit-peer-address
          - name: router
          normalize_path: true
          merge_slashes: true
          path_with_escaped_slashes_action: REJECT_REQUEST
          local_reply_config:
            mappers:
            - filter:
                extension_filter:
                  name: ratelimit.generated
                  typed_config:
                    "@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                    expression: "response.code_details == 'rbac_access_denied_matched_policy[ratelimit.generated]'"
              status_code: 503
              body_format_override: {json_format: {detail: rate limiter unavailable}}
  clusters:
  - name: ratelimit.generated
    type: STRICT_DNS
    dns_lookup_family: V4_PREFERRED
    connect_timeout: 1s
    load_assignment:
      cluster_name: ratelimit.generated
      endpoints:
      - lb_endpoints:
        - endpoint: {address: {socket_address: {address: "ratelimit", port_value: 8081}}}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {connection_keepalive: {interval: 10s, timeout: 2s}}}
    health_checks:
    - timeout: 0.5s
      interval: 1s
      no_traffic_interval: 1s
      unhealthy_threshold: 2
      healthy_threshold: 1
      grpc_health_check: {authority: ratelimit}
    common_lb_config: {healthy_panic_threshold: {value: 0}}
