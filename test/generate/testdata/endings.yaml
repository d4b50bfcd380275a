# The Envoy of endings_test.go, which adds a cluster for each row. The header x-row names that cluster.
admin: {address: {socket_address: {address: 127.0.0.1, port_value: $ADMIN}}}
bootstrap_extensions:
- {name: internal, typed_config: {"@type": $TYPE.bootstrap.internal_listener.v3.InternalListener}}
static_resources:
  listeners:
  - name: edge
    address: {socket_address: {address: 127.0.0.1, port_value: $EDGE}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          upgrade_configs: [{upgrade_type: websocket}]
          route_config: &routes
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - match: {prefix: /guarded}
                route: {cluster_header: x-row}
                typed_per_filter_config: {auth: {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, config: {}}}
              - {match: {prefix: /timeout}, route: {cluster_header: x-row, timeout: 0.05s}}
              - {match: {prefix: /try}, route: {cluster_header: x-row, timeout: 0s, retry_policy: {per_try_timeout: 0.05s}}}
              - match: {prefix: /retry}
                route:
                  cluster_header: x-row
                  timeout: 0s
                  retry_policy:
                    retry_on: 5xx
                    retry_priority: &next # The retry goes to the cluster's second endpoint, if it has one.
                      name: next
                      typed_config: {"@type": $TYPE.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig, update_frequency: 1}
              - match: {prefix: /hedge}
                route:
                  cluster_header: x-row
                  timeout: 0.2s
                  hedge_policy: {hedge_on_per_try_timeout: true}
                  retry_policy: {retry_on: 5xx, per_try_timeout: 0.01s, retry_priority: *next}
              - match: {prefix: /}
                route: {cluster_header: x-row, timeout: 0s, internal_redirect_policy: {redirect_response_codes: [303], max_internal_redirects: 2}}
          http_filters: &filters
          - name: auth
            disabled: true
            typed_config:
              "@type": $TYPE.filters.http.ext_authz.v3.ExtAuthz
              allowed_headers: {patterns: [{exact: x-row}]}
              http_service: {server_uri: {uri: "http://auth", cluster: backend, timeout: 60s}, path_prefix: /auth}
          - name: usage
            typed_config:
              "@type": $TYPE.filters.http.header_to_metadata.v3.Config
              response_rules: [{header: x-used, on_header_present: {metadata_namespace: llm, key: used, type: NUMBER}}]
          - &router {name: router, typed_config: {"@type": $TYPE.filters.http.router.v3.Router}}
  - name: interim
    address: {socket_address: {address: 127.0.0.1, port_value: $INTERIM}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: interim
          proxy_100_continue: true
          route_config: *routes
          http_filters: *filters
  # Go's server takes no WebSocket over HTTP/2, so this listener does that for it.
  - name: bridge
    address: {socket_address: {address: 127.0.0.1, port_value: $BRIDGE}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: bridge
          http2_protocol_options: {allow_connect: true}
          upgrade_configs: [{upgrade_type: websocket}]
          route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: backend}}]}]}
          http_filters: [*router]
  - name: up
    internal_listener: {}
    filter_chains:
    - filters: [{name: tcp, typed_config: {"@type": $TYPE.filters.network.tcp_proxy.v3.TcpProxy, stat_prefix: up, cluster: backend}}]
  - name: mute
    internal_listener: {}
    filter_chains:
    - filters: [{name: tcp, typed_config: {"@type": $TYPE.filters.network.tcp_proxy.v3.TcpProxy, stat_prefix: mute, cluster: mute}}]
  clusters:
