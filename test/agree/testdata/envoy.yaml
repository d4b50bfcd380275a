# A user's configuration without rate limits, as a template for one case.
admin: {address: {socket_address: {{.Admin}} }}
stats_config: {stats_matcher: {inclusion_list: {patterns: [{prefix: cluster.}]}}}
static_resources:
  listeners:
  - name: {{.Name}}
    address: {socket_address: {{.Address}} }
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: edge
          {{- if not .IsInner}}
          use_remote_address: true
          xff_num_trusted_hops: 1
          {{- end}}
          access_log:
          - name: file
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
              path: {{.Log}}
              log_format:
                json_format:
                  listener: {{.Name}}
                  allowed_by: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata)%"
                  start_time: "%START_TIME%"
                  method: "%REQ(:METHOD)%"
                  path: "%REQ(X-ENVOY-ORIGINAL-PATH?:PATH)%"
                  authority: "%REQ(:AUTHORITY)%"
                  downstream_remote_address: "%DOWNSTREAM_REMOTE_ADDRESS%"
                  duration: "%DURATION%"
                  response_code: "%RESPONSE_CODE%"
                  response_flags: "%RESPONSE_FLAGS%"
                  response_code_details: "%RESPONSE_CODE_DETAILS%"
                  header.access-control-request-method: "%REQ(access-control-request-method)%"
                  {{- range .LogFields}}
                  {{.}}
                  {{- end}}
          route_config:
            virtual_hosts:
            - {name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: backend, timeout: 0s}}]}
          http_filters:
          - name: jwt
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
              providers:
                issuer: {local_jwks: {filename: {{.Dir}}/jwks.json}, payload_in_metadata: payload, forward: {{.ForwardsJWT}} }
              rules:
              - match: {prefix: /}
                requires:
                  {{- if .RequiresJWT}}
                  provider_name: issuer
                  {{- else}}
                  requires_any: {requirements: [{provider_name: issuer}, {allow_missing: {}}]}
                  {{- end}}
          {{- if .HasExtAuthz}}
          - name: authz
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
              allowed_headers: {patterns: [{exact: x-forbidden}]}
              http_service: {server_uri: {uri: authz, cluster: backend, timeout: 60s}, path_prefix: /authz}
          {{- end}}
          - name: metadata
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
              request_rules: [{header: x-tier, on_header_present: {metadata_namespace: auth, key: tier}}]
              response_rules:
              - {header: x-used, on_header_present: {metadata_namespace: llm, key: tokens, type: NUMBER}}
              - {header: x-used, on_header_present: {metadata_namespace: llm, key: done, value: "yes"}}
              - {header: x-cached, on_header_present: {metadata_namespace: llm, key: cached, type: NUMBER}}
          - name: router
            typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
      {{- if .HasTLS}}
      transport_socket:
        name: tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
          common_tls_context:
            tls_certificates:
            - {certificate_chain: {filename: {{.Server.ServerCertFile}} }, private_key: {filename: {{.Server.ServerKeyFile}} }}
            validation_context: {trusted_ca: {filename: {{.Dir}}/clients.pem}}
      {{- end}}
  clusters:
  - name: backend
    connect_timeout: 60s
    load_assignment:
      cluster_name: backend
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {{.Backend}} }}}]}]
