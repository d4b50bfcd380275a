# A user's configuration without rate limits, as a template for one neighborhood.
admin: {address: {socket_address: {{.Admin}} }}
node: {id: test, cluster: test}
stats_config: {stats_matcher: {inclusion_list: {patterns: [{prefix: cluster.}]}}}
static_resources:
  listeners:
  - name: {{.Name}}
    address: {socket_address: {{.Address}} }
    per_connection_buffer_limit_bytes: {{.BufferSize}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          use_remote_address: true
          generate_request_id: false
          http2_protocol_options: {initial_stream_window_size: {{.BufferSize}} }
          local_reply_config: {{.Replies}}
          access_log:
          {{- if .HasGRPCLog}}
          - name: everything
            typed_config:
              "@type": $TYPE.access_loggers.grpc.v3.HttpGrpcAccessLogConfig
              additional_request_headers_to_log: [x-trace]
              common_config: {log_name: {{.Name}}, buffer_size_bytes: 0, grpc_service: {envoy_grpc: {cluster_name: grpc}}}
          {{- else}}
          - name: chosen
            typed_config:
              "@type": $TYPE.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig
              common_config: {log_name: {{.Name}}, buffer_size_bytes: 0, grpc_service: {envoy_grpc: {cluster_name: grpc}}}
              body: {string_value: "%REQ(x-trace)%"}
              attributes:
                values:
                - {key: log details, value: {string_value: "%RESPONSE_CODE_DETAILS% %RESPONSE_FLAGS% %UPSTREAM_CLUSTER%"}}
                - {key: log route, value: {string_value: "%ROUTE_NAME%"}}
                - {key: "metadata script:saw", value: {string_value: "%DYNAMIC_METADATA(script:saw)%"}}
                - key: "metadata envoy.filters.http.jwt_authn:payload:sub"
                  value: {string_value: "%DYNAMIC_METADATA(envoy.filters.http.jwt_authn:payload:sub)%"}
                - key: "metadata envoy.filters.http.rbac:shadow_effective_policy_id"
                  value: {string_value: "%DYNAMIC_METADATA(envoy.filters.http.rbac:shadow_effective_policy_id)%"}
          {{- end}}
          upgrade_configs:
          - upgrade_type: websocket
            {{- if .UpgradeFilters}}
            filters:
            {{- range .UpgradeFilters}}
            - {{.}}
            {{- end}}
            {{- end}}
          http_filters:
          {{- range .Filters}}
          - {{.}}
          {{- end}}
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - name: socket
                match: {path: /socket}
                route: {cluster: backend}
                typed_per_filter_config: {{.OffForStreams}}
              {{- range .Routes}}
              - {{.}}
              {{- end}}
  secrets:
  - {name: oauth2, generic_secret: {secret: {inline_string: a secret of the test}}}
  clusters:
  {{- range $name, $address := .Clusters}}
  - name: {{$name}}
    connect_timeout: 60s
    circuit_breakers: {thresholds: [{max_retries: 1000}]}
    load_assignment: {cluster_name: {{$name}}, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {{$address}} }}}]}]}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": $TYPE.upstreams.http.v3.HttpProtocolOptions
        {{- if eq $name "backend"}}
        # With a decompressor ahead of a bandwidth_limit, Envoy can send a body twice. On a connection that all listeners
        # share, the second copy would spoil the next request of another one.
        common_http_protocol_options: {max_requests_per_connection: 1}
        explicit_http_config: {http_protocol_options: {}}
        {{- else}}
        explicit_http_config: {http2_protocol_options: {}}
        {{- end}}
  {{- end}}
