# Fields of each HttpConnectionManager. The filters go last, before the router.
normalize_path: true
merge_slashes: true
path_with_escaped_slashes_action: REJECT_REQUEST
use_remote_address: true # Behind other proxies, also set xff_num_trusted_hops.
local_reply_config:
  mappers:
  - filter:
      extension_filter:
        name: ratelimit.generated
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
          expression: "response.code_details == 'rate_limiter_error'"
    status_code: 503
    body_format_override: {json_format: {detail: rate limiter unavailable}}
http_filters:
- name: ratelimit.generated # Generated from the policies: do not edit.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
    domain: "mesh"
    timeout: 0.05s
    failure_mode_deny: true
    status_on_error: {code: ServiceUnavailable}
    enable_x_ratelimit_headers: DRAFT_VERSION_03
    rate_limit_service:
      transport_api_version: V3
      grpc_service: {envoy_grpc: {cluster_name: "ratelimit.generated", authority: ratelimit}}
    rate_limits:
    - actions:
      - generic_key: {descriptor_key: endpoint_id, descriptor_value: "all"}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "client"
            text: "source.address"
    - actions:
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "ocr"
          headers:
          - {name: ":path", string_match: {safe_regex: {regex: "(?i)/ocr(?:[?;/]\\C*)?"}}}
          - {name: ":method", string_match: {exact: "POST", ignore_case: true}}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "tenant"
            text: "'x-tenant' in request.headers ? request.headers['x-tenant'] : ''"
      hits_addend:
        format: "%CEL('x-pages' in request.headers ? (request.headers['x-pages'].matches('^[0-9]{1,9}$') ? request.headers['x-pages'] : '1000000000') : '1')%"
    - apply_on_stream_done: true
      actions:
      - metadata:
          descriptor_key: "endpoint_id"
          metadata_key: {key: envoy.filters.http.ratelimit, path: [{key: charged}, {key: "ocr"}, {key: "endpoint_id"}]}
      - metadata:
          descriptor_key: "tenant"
          metadata_key: {key: envoy.filters.http.ratelimit, path: [{key: charged}, {key: "ocr"}, {key: "tenant"}]}
      hits_addend: {format: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:running)%", is_negative_hits: true}
    - actions:
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "search"
          headers:
          - {name: ":authority", string_match: {safe_regex: {regex: "(?i)\\C*\\.b\\.example\\.?(?::\\C*)?"}}}
          - {name: ":path", string_match: {safe_regex: {regex: "(?i)/search/?(?:[?;]\\C*)?"}}}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "org"
            text: "'envoy.filters.http.jwt_authn' in metadata.filter_metadata && 'payload' in metadata.filter_metadata['envoy.filters.http.jwt_authn'] && 'org_id' in metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload'] ? (type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) == string ? metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] : type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) == double && metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] * metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] < 8.1e31 ? int(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) : '') : ''"
    - actions:
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "search"
          headers:
          - {name: ":authority", string_match: {safe_regex: {regex: "(?i)a\\.example\\.?(?::\\C*)?"}}}
          - {name: ":path", string_match: {safe_regex: {regex: "(?i)/search/?(?:[?;]\\C*)?"}}}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "org"
            text: "'envoy.filters.http.jwt_authn' in metadata.filter_metadata && 'payload' in metadata.filter_metadata['envoy.filters.http.jwt_authn'] && 'org_id' in metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload'] ? (type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) == string ? metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] : type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) == double && metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] * metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] < 8.1e31 ? int(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) : '') : ''"

# A field of static_resources.
clusters:
- name: ratelimit.generated
  type: STRICT_DNS
  dns_lookup_family: V4_PREFERRED
  connect_timeout: 1s
  load_assignment:
    cluster_name: ratelimit.generated
    endpoints:
    - lb_endpoints:
      - endpoint: {address: {socket_address: {address: "ratelimit.limits.svc.cluster.local", port_value: 8081}}}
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
