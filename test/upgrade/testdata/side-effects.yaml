# A listener without rate limits, as an LDS file. The test fills in the variables.
resources:
- "@type": type.googleapis.com/envoy.config.listener.v3.Listener
  name: edge
  address: {socket_address: $EDGE}
  filter_chains:
  - filters:
    - name: http
      typed_config:
        "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
        stat_prefix: edge
        route_config:
          virtual_hosts:
          - name: all
            domains: ["*"]
            routes:
            - {match: {prefix: /chosen}, route: {cluster_header: x-service}}
            - {match: {prefix: /}, route: {cluster: backend}}
        http_filters:
        - name: jwt
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
            providers:
              staff: {issuer: staff, local_jwks: {filename: $KEYS}, payload_in_metadata: payload}
              customers: {issuer: customers, local_jwks: {filename: $KEYS}}
            rules: [{match: {prefix: /user}, requires: {allow_missing: {}}}]
        - name: local
          typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit, stat_prefix: own}
        - name: router
          typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
