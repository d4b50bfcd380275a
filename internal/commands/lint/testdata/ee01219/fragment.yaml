# Fields of each HttpConnectionManager.
use_remote_address: true # Behind other proxies, also set xff_num_trusted_hops.
local_reply_config:
  mappers:
  - filter:
      and_filter:
        filters:
        - metadata_filter: {match_if_key_not_found: false, matcher: {filter: envoy.filters.http.ratelimit, path: [{key: denial_status}], value: {string_match: {exact: "401"}}}}
        - extension_filter:
            name: ratelimit.generated
            typed_config: {"@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter, expression: "true"}
    status_code: 401
  - filter:
      and_filter:
        filters:
        - metadata_filter: {match_if_key_not_found: false, matcher: {filter: envoy.filters.http.ratelimit, path: [{key: denial_status}], value: {string_match: {exact: "402"}}}}
        - extension_filter:
            name: ratelimit.generated
            typed_config: {"@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter, expression: "true"}
    status_code: 402
  - filter:
      and_filter:
        filters:
        - metadata_filter: {match_if_key_not_found: false, matcher: {filter: envoy.filters.http.ratelimit, path: [{key: denial_status}], value: {string_match: {exact: "403"}}}}
        - extension_filter:
            name: ratelimit.generated
            typed_config: {"@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter, expression: "true"}
    status_code: 403
  - filter:
      and_filter:
        filters:
        - status_code_filter: {comparison: {value: {default_value: 403, runtime_key: ratelimit.generated.rbac_status}}}
        - extension_filter:
            name: ratelimit.generated
            typed_config: {"@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter, expression: "response.code_details.startsWith('rbac_access_denied_matched_policy[ratelimit.generated')"}
    status_code: 503
    body_format_override: {json_format: {detail: rate limiter unavailable}}
http_filters:
- name: ratelimit.generated.note # Notes the request as the client has sent it. Generated: do not edit.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.set_filter_state.v3.Config
    on_request_headers:
    - {object_key: ratelimit.method, factory_key: envoy.string, format_string: {omit_empty_values: true, text_format_source: {inline_string: "%REQ(:method)%"}}}
    - {object_key: ratelimit.host, factory_key: envoy.string, format_string: {omit_empty_values: true, text_format_source: {inline_string: "%REQ(:authority)%"}}}
    - {object_key: ratelimit.path, factory_key: envoy.string, format_string: {omit_empty_values: true, text_format_source: {inline_string: "%PATH(NQ:PATH)%"}}}
    - {object_key: ratelimit.client_address, factory_key: envoy.string, format_string: {omit_empty_values: true, text_format_source: {inline_string: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"}}}
    - {object_key: ratelimit.redirects, factory_key: envoy.string, format_string: {omit_empty_values: true, text_format_source: {inline_string: "%FILTER_STATE(num_internal_redirects:PLAIN)%"}}}
    - {object_key: ratelimit.content_type, factory_key: envoy.string, format_string: {omit_empty_values: true, text_format_source: {inline_string: "%REQ(content-type)%"}}}
- name: ratelimit.generated.headers # Sets the x-ratelimit headers of the response.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
    mutations:
      request_mutations:
      - remove: x-ratelimit-own-late # how a replica of 0.3.0 marks a request
      response_mutations:
      - append: {append_action: OVERWRITE_IF_EXISTS_OR_ADD, header: {key: x-ratelimit-limit, value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:header_limit)%"}}
      - append: {append_action: OVERWRITE_IF_EXISTS_OR_ADD, header: {key: x-ratelimit-remaining, value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:header_remaining)%"}}
      - append: {append_action: OVERWRITE_IF_EXISTS_OR_ADD, header: {key: x-ratelimit-reset, value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:header_reset)%"}}
- name: ratelimit.generated.pick # Picks these parameters and cookies.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
    request_rules:
    - header: ":path"
      on_header_present:
        metadata_namespace: ratelimit.generated
        key: "query.b"
        regex_value_rewrite: {pattern: {regex: "^[^?]*|([?&](?:b|[!-%'-<>-~]*%(?i:2[de]|3\\d|5f|[46][1-9a-f]|[57][\\da])[!-%'-<>-~]*)=([^&]*))|[?&][^&]*"}, substitution: "\\1"}
# Your own filters go here, such as authentication.
- name: ratelimit.generated # Describes the request to the service.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
    domain: "mesh"
    timeout: 0.25s
    failure_mode_deny: false # The filters below apply each policy's fail_mode.
    filter_enabled: {default_value: {numerator: 100}} # Ignores the runtime keys ratelimit.http_filter_*.
    filter_enforced: {default_value: {numerator: 100}}
    rate_limited_as_resource_exhausted: true
    rate_limit_service:
      transport_api_version: V3
      grpc_service:
        envoy_grpc: {cluster_name: ratelimit.generated.calls, authority: ratelimit, skip_envoy_headers: true}
        initial_metadata: [{key: x-envoy-retry-on, value: refused-stream}] # Repeats a call that has met a GOAWAY.
    rate_limits:
    - actions:
      - generic_key: {descriptor_key: ratelimit.request, descriptor_value: "late"}
      - generic_key: {descriptor_key: generated, descriptor_value: "a8ea96b7b9"}
      - generic_key: {descriptor_key: mark, descriptor_value: "metadata"}
      - extension: {name: method, typed_config: {"@type": type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.FilterStateInput, key: ratelimit.method}}
      - extension: {name: host, typed_config: {"@type": type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.FilterStateInput, key: ratelimit.host}}
      - extension: {name: path, typed_config: {"@type": type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.FilterStateInput, key: ratelimit.path}}
      - extension: {name: client_address, typed_config: {"@type": type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.FilterStateInput, key: ratelimit.client_address}}
      - extension: {name: redirects, typed_config: {"@type": type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.FilterStateInput, key: ratelimit.redirects}}
      - request_headers: {descriptor_key: preflight, header_name: "access-control-request-method", skip_if_absent: true}
      - extension: {name: content_type, typed_config: {"@type": type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.FilterStateInput, key: ratelimit.content_type}}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "header.user-agent"
            text: "has(request.useragent) ? request.useragent : ''"
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "query.b"
            text: "'ratelimit.generated' in metadata.filter_metadata && 'query.b' in metadata.filter_metadata['ratelimit.generated'] ? metadata.filter_metadata['ratelimit.generated']['query.b'] : size((':path' in request.headers ? request.headers[':path'] : '')) >= 8192 && ((':path' in request.headers ? request.headers[':path'] : '').contains('b') || (':path' in request.headers ? request.headers[':path'] : '').contains('\\u0025')) ? '\\U00000021' : ''"
    - apply_on_stream_done: true # Only if the service has returned a receipt.
      actions:
      - metadata: {descriptor_key: "ratelimit.receipt", metadata_key: {key: "envoy.filters.http.ratelimit", path: [{key: "late"}]}}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "status"
            text: "has(response.code) ? response.code : 0"
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "details"
            text: "has(response.code_details) ? response.code_details : ''"
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "reached"
            text: "has(upstream.local_address) || has(upstream.request_attempt_count) && upstream.request_attempt_count > 1u"
- name: ratelimit.generated.facts # Notes what the next filter cannot test itself.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.set_filter_state.v3.Config
    on_request_headers:
    - {object_key: ratelimit.late.0, factory_key: envoy.string, format_string: {omit_empty_values: true, text_format_source: {inline_string: "%CEL('envoy.filters.http.ratelimit' in metadata.filter_metadata && 'late_mark' in metadata.filter_metadata['envoy.filters.http.ratelimit'] ? '' : ('ratelimit.generated' in metadata.filter_metadata && 'query.b' in metadata.filter_metadata['ratelimit.generated'] ? metadata.filter_metadata['ratelimit.generated']['query.b'] : size((':path' in request.headers ? request.headers[':path'] : '')) >= 8192 && ((':path' in request.headers ? request.headers[':path'] : '').contains('b') || (':path' in request.headers ? request.headers[':path'] : '').contains('\\u0025')) ? '\\U00000021' : ''))%"}}}
- name: ratelimit.generated.fail_closed # Applies each policy's fail_mode if the service has not decided.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
    rules_stat_prefix: ratelimit
    rules: # 503
      action: DENY
      policies:
        ratelimit.generated.refused: # The service has no Redis, and a policy fails closed.
          permissions:
          - sourced_metadata: {metadata_matcher: {filter: envoy.filters.http.ratelimit, path: [{key: late_mark}], value: {string_match: {exact: refused}}}}
          - header: {name: x-ratelimit-own-late, string_match: {suffix: refused}} # how a replica of 0.3.0 marks a request
          principals: [{any: true}]
        ratelimit.generated.undecided: # The service is down, and a policy fails closed.
          # The service has not marked the request.
          permissions:
          - not_rule:
              or_rules:
                rules:
                - sourced_metadata: {metadata_matcher: {filter: envoy.filters.http.ratelimit, path: [{key: late_mark}], value: {present_match: true}}}
                - header: {name: x-ratelimit-own-late, present_match: true} # how a replica of 0.3.0 marks a request
          condition: {select_expr: {operand: {ident_expr: {name: xds}}, field: cluster_name, test_only: true}}
          principals:
          - filter_state: {key: ratelimit.late.0, string_match: {safe_regex: {regex: '\C*=(?:c)(?:&\C*)?'}}} # a
          - filter_state: {key: ratelimit.late.0, string_match: {safe_regex: {regex: '\C*[%+]\C*|!'}}} # a
# The router goes here, behind any cache, signer or credential injector.

# A field of static_resources.
clusters:
- name: ratelimit.generated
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
      - header: {key: x-ratelimit-generated, value: eyJkb21haW4iOiJtZXNoIiwiaGFzaCI6ImE4ZWE5NmI3YjkiLCJvdXRhZ2UiOiI5ODZkYWM5MDk5IiwicnVsZXMiOiI5ODZkYWM5MDk5IiwibWFwc19zdGF0dXNlcyI6dHJ1ZSwiZW5kc19zdHJheSI6dHJ1ZSwiYXR0cmlidXRlcyI6WyJoZWFkZXIudXNlci1hZ2VudCIsInF1ZXJ5LmIiXSwibGF0ZSI6eyJhbGwiOnRydWV9fQ}
  common_lb_config: {healthy_panic_threshold: {value: 0}}
- name: ratelimit.generated.calls # Never changes, so that no call fails when the other cluster does.
  alt_stat_name: ratelimit_generated
  lb_policy: CLUSTER_PROVIDED
  cluster_type: {name: aggregate, typed_config: {"@type": type.googleapis.com/envoy.extensions.clusters.aggregate.v3.ClusterConfig, clusters: [ratelimit.generated]}}
  circuit_breakers: {thresholds: [{max_retries: 65536}]}
