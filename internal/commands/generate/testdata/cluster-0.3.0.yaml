name: ratelimit.generated
type: STRICT_DNS
dns_lookup_family: V4_PREFERRED
connect_timeout: 1s
lb_policy: RANDOM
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
  grpc_health_check:
    authority: ratelimit
    initial_metadata:
    - header: {key: x-ratelimit-proxy, value: "%HOSTNAME%"}
    - header: {key: x-ratelimit-generated, value: eyJkb21haW4iOiJpc3RpbyIsImhhc2giOiJiOGEwNGVmZDVlIiwib3V0YWdlIjoiNGU5ZmIxM2ZiOSIsImF0dHJpYnV0ZXMiOlsiaGVhZGVyLngtdGVuYW50Il0sImxhdGUiOnsiYWxsIjp0cnVlfX0}
common_lb_config: {healthy_panic_threshold: {value: 0}}
