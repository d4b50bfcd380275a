# What Contour makes of the output of "ratelimit generate contour". test/platform/contour runs Contour itself.
admin: {address: {socket_address: {address: 127.0.0.1, port_value: $ADMIN}}}
static_resources:
  listeners:
  - name: http
    address: {socket_address: {address: 127.0.0.1, port_value: $LISTENER}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: http
          use_remote_address: true
          xff_num_trusted_hops: 1
          normalize_path: true
          merge_slashes: true
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              rate_limits: $RATE_LIMITS
              routes:
              - match: {prefix: /}
                route: {weighted_clusters: {clusters: [{name: backend, weight: 1, request_headers_to_add: $HEADERS}]}}
          http_filters:
          - name: ratelimit
            typed_config:
              "@type": $TYPE.filters.http.ratelimit.v3.RateLimit
              domain: mesh
              timeout: 30s
              failure_mode_deny: $DENY
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: service}}}
          - {name: router, typed_config: {"@type": $TYPE.filters.http.router.v3.Router}}
  clusters:
  - name: backend
    load_assignment:
      cluster_name: backend
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: $BACKEND}}}}]}]
  - name: service
    load_assignment:
      cluster_name: service
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: $SERVICE}}}}]}]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": $TYPE.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
