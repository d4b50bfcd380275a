# Fields of each HttpConnectionManager.
use_remote_address: true # Behind other proxies, also set xff_num_trusted_hops.
local_reply_config:
  mappers:
  - filter:
      extension_filter:
        name: ratelimit.generated
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
          expression: "response.code_details.startsWith('rbac_access_denied_matched_policy[ratelimit.generated')"
    status_code: 503
    body_format_override: {json_format: {detail: rate limiter unavailable}}
http_filters:
- name: ratelimit.generated.note # Notes the request as the client has sent it. Generated: do not edit.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
    mutations:
      request_mutations:
      - remove_on_match: {key_matcher: {prefix: x-ratelimit-own-}}
      - append: {header: {key: x-ratelimit-own-method, value: "%REQ(:method)%"}}
      - append: {header: {key: x-ratelimit-own-host, value: "%REQ(:authority)%"}}
      - append: {header: {key: x-ratelimit-own-path, value: "%PATH(NQ:PATH)%"}}
      - append: {header: {key: x-ratelimit-own-client, value: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"}}
      - append: {header: {key: x-ratelimit-own-redirects, value: "%FILTER_STATE(num_internal_redirects:PLAIN)%"}}
      - append: {header: {key: x-ratelimit-own-sent.x-pages, value: "%CEL('x-pages' in request.headers ? request.headers['x-pages'] : '')%"}}
      - append: {header: {key: x-ratelimit-own-sent-first.x-pages, value: "%REQ(x-pages)%"}}
      response_mutations:
      - append: {append_action: OVERWRITE_IF_EXISTS_OR_ADD, header: {key: x-ratelimit-limit, value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:header_limit)%"}}
      - append: {append_action: OVERWRITE_IF_EXISTS_OR_ADD, header: {key: x-ratelimit-remaining, value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:header_remaining)%"}}
      - append: {append_action: OVERWRITE_IF_EXISTS_OR_ADD, header: {key: x-ratelimit-reset, value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:header_reset)%"}}
- name: ratelimit.generated.early # Describes the request to the service.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
    domain: "mesh"
    timeout: 0.05s
    stat_prefix: early
    failure_mode_deny: false # The guards below apply each policy's fail_mode.
    rate_limited_as_resource_exhausted: true
    rate_limit_service:
      transport_api_version: V3
      grpc_service: {envoy_grpc: {cluster_name: ratelimit.generated, authority: ratelimit}}
    rate_limits:
    - actions:
      - generic_key: {descriptor_key: ratelimit.request, descriptor_value: "early"}
      - generic_key: {descriptor_key: generated, descriptor_value: "929d4e0132"}
      - request_headers: {descriptor_key: method, header_name: "x-ratelimit-own-method", skip_if_absent: true}
      - request_headers: {descriptor_key: host, header_name: "x-ratelimit-own-host", skip_if_absent: true}
      - request_headers: {descriptor_key: path, header_name: "x-ratelimit-own-path", skip_if_absent: true}
      - request_headers: {descriptor_key: client_address, header_name: "x-ratelimit-own-client", skip_if_absent: true}
      - request_headers: {descriptor_key: redirects, header_name: "x-ratelimit-own-redirects", skip_if_absent: true}
      - request_headers: {descriptor_key: preflight, header_name: "access-control-request-method", skip_if_absent: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "header.x-pages"
            text: "'x-pages' in request.headers ? request.headers['x-pages'] : ''"
      - request_headers: {descriptor_key: first.x-pages, header_name: "x-pages", skip_if_absent: true}
      - request_headers: {descriptor_key: sent.x-pages, header_name: "x-ratelimit-own-sent.x-pages", skip_if_absent: true}
      - request_headers: {descriptor_key: sent_first.x-pages, header_name: "x-ratelimit-own-sent-first.x-pages", skip_if_absent: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "header.x-tenant"
            text: "'x-tenant' in request.headers ? request.headers['x-tenant'] : ''"
      - request_headers: {descriptor_key: first.x-tenant, header_name: "x-tenant", skip_if_absent: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "header.x-user"
            text: "'x-user' in request.headers ? request.headers['x-user'] : ''"
      - request_headers: {descriptor_key: first.x-user, header_name: "x-user", skip_if_absent: true}
      - generic_key: {descriptor_key: at_end, descriptor_value: "response_header.x-used"}
    - apply_on_stream_done: true # Only if the service has returned a receipt.
      actions:
      - metadata: {descriptor_key: "ratelimit.receipt", metadata_key: {key: "envoy.filters.http.ratelimit", path: [{key: "early"}]}}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "status"
            text: "has(response.code) ? response.code : 0"
      - metadata: {descriptor_key: "response_header.x-used", metadata_key: {key: "ratelimit.generated", path: [{key: "response_header.x-used"}]}, skip_if_absent: true}
- name: ratelimit.generated.early.fail_closed # Makes the 503 of the policies that fail closed.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
    rules_stat_prefix: ratelimit
    rules:
      action: DENY
      policies:
        ratelimit.generated.refused:
          permissions: [{header: {name: "x-ratelimit-own-early", string_match: {exact: "refused"}}}]
          principals: [{any: true}]
- name: ratelimit.generated.early.fail_open # Limits these requests in this Envoy if the service gave no decision.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
    stat_prefix: ratelimit_fallback
    filter_enabled: {default_value: {numerator: 100}}
    filter_enforced: {default_value: {numerator: 100}}
    rate_limited_as_resource_exhausted: true
    max_dynamic_descriptors: 10000
    rate_limits:
    - actions:
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "login"
          expect_match: true
          headers:
          - {name: "x-ratelimit-own-early", present_match: false}
          - {name: "x-ratelimit-own-redirects", present_match: false}
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "login"
          expect_match: false
          headers:
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/login)(?:/\\C*)?"}}, invert_match: true, treat_missing_header_as_empty: true}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*(?:/\\C*)?|/?"}}}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)\\C*(?:(?:\\.|%2e){2}|%25|%[[:xdigit:]]?%)\\C*"}}, invert_match: true, treat_missing_header_as_empty: true}
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "login"
          expect_match: false
          headers:
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?:/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*)*/?|\\*"}}}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/login)/?"}}, invert_match: true, treat_missing_header_as_empty: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "proxied"
            text: "has(xds.cluster_name)"
      - masked_remote_address: {v4_prefix_mask_len: 32, v6_prefix_mask_len: 64}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "mapped"
            text: "source.port == 0 && source.address.startsWith('[::ffff:') ? source.address : ''"
    descriptors:
    - entries: [{key: endpoint_id, value: "login"}, {key: endpoint_id, value: "login"}, {key: endpoint_id, value: "login"}, {key: proxied, value: "true"}, {key: masked_remote_address}, {key: mapped}]
      token_bucket: {max_tokens: 1, tokens_per_fill: 1, fill_interval: 1s}
# Your own filters go here, such as authentication.
- name: ratelimit.generated # Describes the request to the service.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
    domain: "mesh"
    timeout: 0.05s
    failure_mode_deny: false # The guards below apply each policy's fail_mode.
    rate_limited_as_resource_exhausted: true
    rate_limit_service:
      transport_api_version: V3
      grpc_service: {envoy_grpc: {cluster_name: ratelimit.generated, authority: ratelimit}}
    rate_limits:
    - actions:
      - generic_key: {descriptor_key: ratelimit.request, descriptor_value: "late"}
      - generic_key: {descriptor_key: generated, descriptor_value: "929d4e0132"}
      - request_headers: {descriptor_key: method, header_name: "x-ratelimit-own-method", skip_if_absent: true}
      - request_headers: {descriptor_key: host, header_name: "x-ratelimit-own-host", skip_if_absent: true}
      - request_headers: {descriptor_key: path, header_name: "x-ratelimit-own-path", skip_if_absent: true}
      - request_headers: {descriptor_key: client_address, header_name: "x-ratelimit-own-client", skip_if_absent: true}
      - request_headers: {descriptor_key: redirects, header_name: "x-ratelimit-own-redirects", skip_if_absent: true}
      - request_headers: {descriptor_key: preflight, header_name: "access-control-request-method", skip_if_absent: true}
      - request_headers: {descriptor_key: early, header_name: "x-ratelimit-own-early", skip_if_absent: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "header.x-pages"
            text: "'x-pages' in request.headers ? request.headers['x-pages'] : ''"
      - request_headers: {descriptor_key: first.x-pages, header_name: "x-pages", skip_if_absent: true}
      - request_headers: {descriptor_key: sent.x-pages, header_name: "x-ratelimit-own-sent.x-pages", skip_if_absent: true}
      - request_headers: {descriptor_key: sent_first.x-pages, header_name: "x-ratelimit-own-sent-first.x-pages", skip_if_absent: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "header.x-tenant"
            text: "'x-tenant' in request.headers ? request.headers['x-tenant'] : ''"
      - request_headers: {descriptor_key: first.x-tenant, header_name: "x-tenant", skip_if_absent: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "header.x-user"
            text: "'x-user' in request.headers ? request.headers['x-user'] : ''"
      - request_headers: {descriptor_key: first.x-user, header_name: "x-user", skip_if_absent: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "jwt_claim.org_id"
            text: "'envoy.filters.http.jwt_authn' in metadata.filter_metadata && 'payload' in metadata.filter_metadata['envoy.filters.http.jwt_authn'] && type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']) == map && 'org_id' in metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload'] ? (type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) == string ? metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] : type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) == double && metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] * metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] < 8.1e31 ? int(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) : '') : ''"
      - generic_key: {descriptor_key: at_end, descriptor_value: "response_header.x-used"}
    - apply_on_stream_done: true # Only if the service has returned a receipt.
      actions:
      - metadata: {descriptor_key: "ratelimit.receipt", metadata_key: {key: "envoy.filters.http.ratelimit", path: [{key: "late"}]}}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "status"
            text: "has(response.code) ? response.code : 0"
      - metadata: {descriptor_key: "response_header.x-used", metadata_key: {key: "ratelimit.generated", path: [{key: "response_header.x-used"}]}, skip_if_absent: true}
- name: ratelimit.generated.facts # Tells the guards what they cannot test themselves.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
    mutations:
      request_mutations:
      - append: {header: {key: x-ratelimit-own-late-0, value: "%CEL('x-ratelimit-own-late' in request.headers ? '' : (!(('x-user' in request.headers ? request.headers['x-user'] : '') in ['']) ? 'yes' : ''))%"}}
- name: ratelimit.generated.fail_closed # Makes the 503 of the policies that fail closed.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
    rules_stat_prefix: ratelimit
    rules:
      action: DENY
      policies:
        ratelimit.generated.refused:
          permissions: [{header: {name: "x-ratelimit-own-late", string_match: {exact: "refused"}}}]
          principals: [{any: true}]
        ratelimit.generated.undecided:
          permissions: [{header: {name: "x-ratelimit-own-late", present_match: false}}]
          principals:
          - and_ids:
              ids:
              - header: {name: "x-ratelimit-own-late-0", present_match: true}
              - or_ids:
                  ids:
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/chat)(?:/\\C*)?"}}}
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*(?:/\\C*)?|/?"}}, invert_match: true, treat_missing_header_as_empty: true}
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)\\C*(?:(?:\\.|%2e){2}|%25|%[[:xdigit:]]?%)\\C*"}}}
              - or_ids:
                  ids:
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?:/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*)*/?|\\*"}}, invert_match: true, treat_missing_header_as_empty: true}
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/chat)/?"}}}
          - and_ids:
              ids:
              - header: {name: "x-ratelimit-own-method", string_match: {safe_regex: {regex: "(?i)(?:POST)"}}}
              - or_ids:
                  ids:
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/ocr)(?:/\\C*)?"}}}
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*(?:/\\C*)?|/?"}}, invert_match: true, treat_missing_header_as_empty: true}
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)\\C*(?:(?:\\.|%2e){2}|%25|%[[:xdigit:]]?%)\\C*"}}}
              - or_ids:
                  ids:
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?:/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*)*/?|\\*"}}, invert_match: true, treat_missing_header_as_empty: true}
                  - header: {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/ocr)(?:/\\C*)?"}}}
          condition: {select_expr: {operand: {ident_expr: {name: xds}}, field: cluster_name, test_only: true}}
- name: ratelimit.generated.fail_open # Limits these requests in this Envoy if the service gave no decision.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
    stat_prefix: ratelimit_fallback
    filter_enabled: {default_value: {numerator: 100}}
    filter_enforced: {default_value: {numerator: 100}}
    rate_limited_as_resource_exhausted: true
    max_dynamic_descriptors: 10000
    rate_limits:
    - actions:
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "all"
          expect_match: true
          headers:
          - {name: "x-ratelimit-own-late", present_match: false}
          - {name: "x-ratelimit-own-redirects", present_match: false}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "proxied"
            text: "has(xds.cluster_name)"
      - masked_remote_address: {v4_prefix_mask_len: 32, v6_prefix_mask_len: 64}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "mapped"
            text: "source.port == 0 && source.address.startsWith('[::ffff:') ? source.address : ''"
    - actions:
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "login"
          expect_match: true
          headers:
          - {name: "x-ratelimit-own-late", present_match: false}
          - {name: "x-ratelimit-own-redirects", present_match: false}
          - {name: "x-ratelimit-own-early", present_match: false}
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "login"
          expect_match: false
          headers:
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/login)(?:/\\C*)?"}}, invert_match: true, treat_missing_header_as_empty: true}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*(?:/\\C*)?|/?"}}}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)\\C*(?:(?:\\.|%2e){2}|%25|%[[:xdigit:]]?%)\\C*"}}, invert_match: true, treat_missing_header_as_empty: true}
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "login"
          expect_match: false
          headers:
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?:/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*)*/?|\\*"}}}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/login)/?"}}, invert_match: true, treat_missing_header_as_empty: true}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "proxied"
            text: "has(xds.cluster_name)"
      - masked_remote_address: {v4_prefix_mask_len: 32, v6_prefix_mask_len: 64}
      - extension:
          name: expr
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.rate_limit_descriptors.expr.v3.Descriptor
            descriptor_key: "mapped"
            text: "source.port == 0 && source.address.startsWith('[::ffff:') ? source.address : ''"
    - actions:
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "search"
          expect_match: true
          headers:
          - {name: "x-ratelimit-own-late", present_match: false}
          - {name: "x-ratelimit-own-redirects", present_match: false}
          - {name: "x-ratelimit-own-host", string_match: {safe_regex: {regex: "(?i)(?:\\C*\\.b\\.example|a\\.example)\\.?(?::\\C*)?"}}}
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "search"
          expect_match: false
          headers:
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/search)(?:/\\C*)?"}}, invert_match: true, treat_missing_header_as_empty: true}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*(?:/\\C*)?|/?"}}}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)\\C*(?:(?:\\.|%2e){2}|%25|%[[:xdigit:]]?%)\\C*"}}, invert_match: true, treat_missing_header_as_empty: true}
      - header_value_match:
          descriptor_key: endpoint_id
          descriptor_value: "search"
          expect_match: false
          headers:
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?:/\\.*(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))(?:\\.|(?:[!-$&-\\-0-:<-\\[\\]-~]|%(?:20|[89a-fA-F][[:xdigit:]])))*)*/?|\\*"}}}
          - {name: "x-ratelimit-own-path", string_match: {safe_regex: {regex: "(?i)(?:/search)/?"}}, invert_match: true, treat_missing_header_as_empty: true}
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
            descriptor_key: "org"
            text: "('envoy.filters.http.jwt_authn' in metadata.filter_metadata && 'payload' in metadata.filter_metadata['envoy.filters.http.jwt_authn'] && type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']) == map && 'org_id' in metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload'] ? (type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) == string ? metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] : type(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) == double && metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] * metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id'] < 8.1e31 ? int(metadata.filter_metadata['envoy.filters.http.jwt_authn']['payload']['org_id']) : '') : '')"
    descriptors:
    - entries: [{key: endpoint_id, value: "all"}, {key: proxied, value: "true"}, {key: masked_remote_address}, {key: mapped}]
      token_bucket: {max_tokens: 50, tokens_per_fill: 50, fill_interval: 1s}
    - entries: [{key: endpoint_id, value: "login"}, {key: endpoint_id, value: "login"}, {key: endpoint_id, value: "login"}, {key: proxied, value: "true"}, {key: masked_remote_address}, {key: mapped}]
      token_bucket: {max_tokens: 1, tokens_per_fill: 1, fill_interval: 1s}
    - entries: [{key: endpoint_id, value: "search"}, {key: endpoint_id, value: "search"}, {key: endpoint_id, value: "search"}, {key: proxied, value: "true"}, {key: "org"}]
      token_bucket: {max_tokens: 5, tokens_per_fill: 5, fill_interval: 1s}
- name: ratelimit.generated.response # Keeps these headers of the response for the call at its end.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
    response_rules:
    - {header: "x-used", on_header_present: {metadata_namespace: ratelimit.generated, key: "response_header.x-used"}}
- name: ratelimit.generated.cleanup # Hides the notes from the backend.
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
    mutations:
      request_mutations:
      - remove_on_match: {key_matcher: {prefix: x-ratelimit-own-}}
# The router goes here.

# A field of static_resources.
clusters:
- name: ratelimit.generated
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
      - header: {key: x-ratelimit-generated, value: eyJkb21haW4iOiJtZXNoIiwiaGFzaCI6IjkyOWQ0ZTAxMzIiLCJvdXRhZ2UiOiI0ODY5ZWM5NmUxIiwiYXR0cmlidXRlcyI6WyJoZWFkZXIueC1wYWdlcyIsImhlYWRlci54LXRlbmFudCIsImhlYWRlci54LXVzZXIiLCJqd3RfY2xhaW0ub3JnX2lkIiwicmVzcG9uc2VfaGVhZGVyLngtdXNlZCJdLCJlYXJseSI6eyJhbGwiOnRydWV9LCJsYXRlIjp7ImFsbCI6dHJ1ZX19}
  common_lb_config: {healthy_panic_threshold: {value: 0}}
