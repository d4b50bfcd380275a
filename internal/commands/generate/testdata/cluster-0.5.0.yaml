name: ratelimit.generated
alt_stat_name: ratelimit_generated
type: STRICT_DNS
dns_lookup_family: V4_PREFERRED
connect_timeout: 1s
lb_policy: RANDOM
load_assignment:
  cluster_name: ratelimit.generated
  policy: {overprovisioning_factor: 100000} # A draining replica gets calls only if no other is healthy.
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: "ratelimit", port_value: 8081}}}
typed_extension_protocol_options:
  envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
    explicit_http_config:
      http2_protocol_options: {max_concurrent_streams: 65536, connection_keepalive: {interval: 10s, timeout: 2s}}
circuit_breakers: {thresholds: [{max_requests: 65536, max_pending_requests: 65536, max_retries: 65536}]}
health_checks:
- timeout: 0.5s
  interval: 1s
  no_traffic_interval: 1s
  unhealthy_threshold: 2
  healthy_threshold: 1
  http_health_check: # A gRPC health check, sent as HTTP so that a draining replica can answer "degraded".
    host: ratelimit
    method: POST
    path: /grpc.health.v1.Health/Check
    codec_client_type: HTTP2
    send: {text: "0000000000"} # An empty request.
    receive: [{text: "00000000020801"}] # SERVING
    request_headers_to_add:
    - header: {key: content-type, value: application/grpc}
    - header: {key: x-ratelimit-accept-degraded, value: "true"}
    - header: {key: x-ratelimit-proxy, value: "%HOSTNAME%"}
    - header: {key: x-ratelimit-generated, value: eyJkb21haW4iOiJpc3RpbyIsImhhc2giOiJiOGEwNGVmZDVlIiwib3V0YWdlIjoiNGU5ZmIxM2ZiOSIsInJ1bGVzIjoiN2M0N2UxNDNlZSIsImNlaWxpbmdzIjpbeyJiIjo1MCwiciI6NTAsInEiOnRydWV9XSwibWFwc19zdGF0dXNlcyI6dHJ1ZSwiYXR0cmlidXRlcyI6WyJoZWFkZXIueC10ZW5hbnQiXSwibGF0ZSI6eyJhbGwiOnRydWV9fQ}
common_lb_config: {healthy_panic_threshold: {value: 0}}
