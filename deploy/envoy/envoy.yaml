# An Envoy that asks the rate limit service about every request. In an Envoy of yours, copy the filter "ratelimit" and the
# cluster "ratelimit".
static_resources:
  listeners:
  - address: {socket_address: {address: 0.0.0.0, port_value: 10000}}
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
              enable_x_ratelimit_headers: DRAFT_VERSION_03
              rate_limit_service:
                transport_api_version: V3
                grpc_service:
                  envoy_grpc: {cluster_name: ratelimit, authority: ratelimit}
                  initial_metadata: [{key: x-envoy-retry-on, value: refused-stream}] # Repeats a call that has met a GOAWAY.
              rate_limits:
              - actions: [{remote_address: {}}]
              # Set this header where you authenticate your callers, and remove it from what they send. A request
              # without it is counted by its address alone.
              - actions: [{request_headers: {header_name: x-tenant, descriptor_key: tenant}}]
          - name: envoy.filters.http.router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
          route_config:
            virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: backend}}]}]

  clusters:
  - name: ratelimit
    type: STRICT_DNS
    load_assignment:
      cluster_name: ratelimit
      policy: {overprovisioning_factor: 100000} # A degraded replica gets calls only if no other is healthy.
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: ratelimit.ratelimit.svc.cluster.local, port_value: 8081}}}}]}]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          http2_protocol_options: {max_concurrent_streams: 65536, max_outbound_frames: 262144, max_outbound_control_frames: 262144,
            connection_keepalive: {interval: 10s, timeout: 2s}}
    # With Envoy's default of 1,024, the calls of a larger burst fail.
    circuit_breakers: {thresholds: [{max_requests: 65536, max_pending_requests: 65536, max_retries: 65536}]}
    # Ask no replica that is down, and if all are, do not wait for one.
    health_checks:
    - timeout: 0.5s
      interval: 1s
      no_traffic_interval: 1s
      unhealthy_threshold: 2
      healthy_threshold: 1
      # A gRPC health check, sent as HTTP. A draining replica can then answer "degraded", and serves until DNS has new ones.
      http_health_check:
        method: POST
        path: /grpc.health.v1.Health/Check
        codec_client_type: HTTP2
        send: {text: "0000000000"} # An empty request.
        receive: [{text: "00000000020801"}] # SERVING
        request_headers_to_add:
        - header: {key: content-type, value: application/grpc}
        - header: {key: x-ratelimit-accept-degraded, value: "true"}
    common_lb_config: {healthy_panic_threshold: {value: 0}}

  - name: backend
    type: STRICT_DNS
    load_assignment:
      cluster_name: backend
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: backend, port_value: 8080}}}}]}]
