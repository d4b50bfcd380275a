# A configuration without rate limits, with the filters that the compared policies need. The test fills in the variables.
admin: {address: {socket_address: $ADMIN}}
stats_config: {stats_matcher: {inclusion_list: {patterns: [{prefix: cluster.}]}}}
static_resources:
  listeners:
  - name: $NAME
    address: {socket_address: $EDGE}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          use_remote_address: true
          xff_num_trusted_hops: 1
          route_config:
            virtual_hosts:
            - {name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: backend, timeout: 0s}}]}
          http_filters:
          - name: jwt
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
              providers:
                issuer: {local_jwks: {filename: $JWKS}, payload_in_metadata: payload, from_headers: [{name: x-jwt}]}
              rules: [{match: {prefix: /}, requires: {requires_any: {requirements: [{provider_name: issuer}, {allow_missing: {}}]}}}]
          - name: metadata
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
              request_rules: [{header: x-tier, on_header_present: {metadata_namespace: auth, key: tier}}]
              response_rules:
              - {header: x-used, on_header_present: {metadata_namespace: llm, key: tokens, type: NUMBER}}
              - {header: x-cached, on_header_present: {metadata_namespace: llm, key: cached, type: NUMBER}}
          - name: router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
  clusters:
  - name: backend
    connect_timeout: 60s
    load_assignment:
      cluster_name: backend
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: $BACKEND}}}]}]
