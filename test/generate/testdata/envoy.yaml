# A user's configuration without rate limits. The tests fill in the variables.
admin: {address: {socket_address: {address: 127.0.0.1, port_value: $ADMIN}}}
static_resources:
  listeners:
  - name: proxied # behind one load balancer, so tests can choose the client address
    address: {socket_address: {address: 127.0.0.1, port_value: $PROXIED}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: proxied
          use_remote_address: true
          xff_num_trusted_hops: 1
          upgrade_configs:
          - upgrade_type: websocket
          route_config:
            response_headers_to_add:
            - header: {key: x-policy, value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:id)%"}
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - {match: {safe_regex: {regex: .*/redirect}}, redirect: {path_redirect: /}}
              - {match: {safe_regex: {regex: .*/direct}}, direct_response: {status: 204}}
              - match: {prefix: /rewritten}
                route: {cluster: backend, prefix_rewrite: /other, host_rewrite_literal: other.test, timeout: 0s}
                request_headers_to_remove: [x-tenant]
              - match: {prefix: /, headers: [{name: x-no-route, present_match: false}]}
                route: {cluster: backend, timeout: 0s, internal_redirect_policy: {}}
          http_filters:
          # $FILTERS
          - name: jwt
            typed_config:
              "@type": $TYPE.filters.http.jwt_authn.v3.JwtAuthentication
              providers:
                issuer:
                  local_jwks: {filename: $DIR/jwks.json}
              rules:
              - {match: {prefix: /private}, requires: {provider_name: issuer}}
              - match: {prefix: /claim}
                requires: {requires_any: {requirements: [{provider_name: issuer}, {allow_missing_or_failed: {}}]}}
          - name: usage
            typed_config:
              "@type": $TYPE.filters.http.header_to_metadata.v3.Config
              response_rules:
              - {header: x-used, on_header_present: {metadata_namespace: llm, key: tokens, type: NUMBER}}
          - name: router
            typed_config: {"@type": $TYPE.filters.http.router.v3.Router}
  - name: edge # with optional client certificates, and separate filters for WebSockets
    address: {socket_address: {address: 127.0.0.1, port_value: $EDGE}}
    filter_chains:
    - transport_socket:
        name: tls
        typed_config:
          "@type": $TYPE.transport_sockets.tls.v3.DownstreamTlsContext
          require_client_certificate: false
          common_tls_context:
            tls_certificates:
            - {certificate_chain: {filename: $CERT}, private_key: {filename: $KEY}}
            validation_context: {trusted_ca: {filename: $DIR/clients.pem}}
      filters:
      - name: http
        typed_config:
          "@type": $TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          upgrade_configs:
          - upgrade_type: websocket
            filters:
            - name: jwt
              typed_config:
                "@type": $TYPE.filters.http.jwt_authn.v3.JwtAuthentication
                providers:
                  issuer:
                    local_jwks: {filename: $DIR/jwks.json}
                    payload_in_metadata: verified
                rules:
                - {match: {prefix: /claim}, requires: {provider_name: issuer}}
            - name: router
              typed_config: {"@type": $TYPE.filters.http.router.v3.Router}
          route_config:
            virtual_hosts:
            - {name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: backend, timeout: 0s}}]}
          http_filters:
          - name: jwt
            typed_config:
              "@type": $TYPE.filters.http.jwt_authn.v3.JwtAuthentication
              providers:
                issuer:
                  local_jwks: {filename: $DIR/jwks.json}
                  payload_in_metadata: verified
              rules:
              - {match: {prefix: /claim}, requires: {provider_name: issuer}}
          - name: router
            typed_config: {"@type": $TYPE.filters.http.router.v3.Router}
  clusters:
  - name: backend
    connect_timeout: 60s
    load_assignment:
      cluster_name: backend
      endpoints:
      - lb_endpoints:
        - endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: $BACKEND}}}
