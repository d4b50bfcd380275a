# The smallest Envoy with a hand-written descriptor. It listens on port 10000, and has its backend on port 8080.
static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: 10000}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          use_remote_address: true
          http_filters:
          - name: envoy.filters.http.ratelimit
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: mesh
              timeout: 0.25s               # time for a burst, and for the 20 ms that the service may wait for Redis
              failure_mode_deny: true      # no answer from the service: refuse the request
              status_on_error: {code: ServiceUnavailable}
              rate_limit_service:
                transport_api_version: V3
                grpc_service:
                  envoy_grpc: {cluster_name: ratelimit, authority: ratelimit}
                  initial_metadata: [{key: x-envoy-retry-on, value: refused-stream}] # Repeats a call that has met a GOAWAY.
              rate_limits:
              - actions:
                - generic_key: {descriptor_key: endpoint_id, descriptor_value: pdftalk.ingest}
                - remote_address: {}
          - name: envoy.filters.http.router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
          route_config:
            virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: pdftalk}}]}]
  clusters:
  # With more than one endpoint, add the health_checks of deploy/envoy/envoy.yaml.
  - name: ratelimit
    load_assignment: {cluster_name: ratelimit, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8081}}}}]}]}
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options: {max_concurrent_streams: 65536, max_outbound_frames: 262144, max_outbound_control_frames: 262144,
            connection_keepalive: {interval: 10s, timeout: 2s}} # Closes the connection to a lost replica.
    # With Envoy's default of 1,024, the calls of a larger burst fail.
    circuit_breakers: {thresholds: [{max_requests: 65536, max_pending_requests: 65536, max_retries: 65536}]}
  - name: pdftalk
    load_assignment: {cluster_name: pdftalk, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8080}}}}]}]}
