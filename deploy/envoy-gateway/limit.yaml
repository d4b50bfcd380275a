# Ten requests a second for each tenant of the HTTPRoute "api". A SecurityPolicy can set the header from a token
# (claimToHeaders).
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: api, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: api}]
  rateLimit:
    type: Global
    global:
      rules:
      - clientSelectors: [{headers: [{name: x-tenant, type: Distinct}]}]
        limit: {requests: 10, unit: Second}
---
# Envoy Gateway lets a request pass if it has no such header, and if the service is down. This denies it (403) on the
# HTTPRoute "api": a filter looks for the metadata that the service adds to each request that it has decided.
# Generated filters add it too if a policy has before_auth, so do not combine this with such a policy.
# Apply this last, as docs/install/envoy-gateway.md does: it denies every request until the limit works.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyPatchPolicy
metadata: {name: api, namespace: default, labels: {apply: last}}
spec:
  targetRef: {group: gateway.networking.k8s.io, kind: Gateway, name: eg}
  type: JSONPatch
  jsonPatches:
  # The names of listener and routes are NAMESPACE/GATEWAY/LISTENER, or tcp-PORT and http-PORT with XDSNameSchemeV2.
  - type: type.googleapis.com/envoy.config.listener.v3.Listener
    name: default/eg/http
    operation:
      op: add
      jsonPath: "..http_filters[?(@.name=='envoy.filters.http.router')]" # before it
      value:
        name: envoy.filters.http.rbac.decided
        typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC}
  - type: type.googleapis.com/envoy.config.route.v3.RouteConfiguration
    name: default/eg/http
    operation:
      op: add
      jsonPath: "..routes[?(@.name=~'^httproute/default/api/')]"
      path: /typed_per_filter_config/envoy.filters.http.rbac.decided
      value:
        "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
        rbac:
          rules:
            policies:
              decided:
                permissions: [{any: true}]
                principals:
                - sourced_metadata:
                    metadata_matcher:
                      filter: envoy.filters.http.ratelimit
                      path: [{key: decision}]
                      value: {present_match: true}
---
# Envoy Gateway allows 1,024 concurrent calls to the service, and the other requests of a burst are not counted.
# Nor does it repeat a call that no replica has got, such as one that meets a GOAWAY, or close the connection to a lost replica.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyPatchPolicy
metadata: {name: bursts, namespace: default}
spec:
  targetRef: {group: gateway.networking.k8s.io, kind: Gateway, name: eg}
  type: JSONPatch
  jsonPatches:
  - type: type.googleapis.com/envoy.config.cluster.v3.Cluster
    name: ratelimit_cluster
    operation:
      op: add
      path: /circuit_breakers
      value: {thresholds: [{max_requests: 65536, max_pending_requests: 65536, max_retries: 65536}]}
  - type: type.googleapis.com/envoy.config.cluster.v3.Cluster
    name: ratelimit_cluster
    operation:
      op: add
      path: /typed_extension_protocol_options/envoy.extensions.upstreams.http.v3.HttpProtocolOptions/explicit_http_config/http2_protocol_options/connection_keepalive
      value: {interval: 10s, timeout: 2s}
  - type: type.googleapis.com/envoy.config.listener.v3.Listener
    name: default/eg/http
    operation:
      op: add
      jsonPath: "..http_filters[?(@.name=='envoy.filters.http.ratelimit')]"
      path: /typed_config/rate_limit_service/grpc_service/initial_metadata
      value: [{key: x-envoy-retry-on, value: refused-stream}]
