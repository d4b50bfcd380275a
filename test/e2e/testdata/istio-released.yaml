# deploy/istio/ratelimit.yaml as it was released. The chart's default policies must keep working with it.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata:
  name: ratelimit
  namespace: istio-system                  # that of the gateway
spec:
  workloadSelector: {labels: {istio: ingressgateway}}
  configPatches:
  - applyTo: HTTP_FILTER
    match:
      context: GATEWAY
      listener:
        filterChain:
          filter:
            name: envoy.filters.network.http_connection_manager
            subFilter: {name: envoy.filters.http.router}
    patch:
      operation: INSERT_BEFORE
      value:
        name: envoy.filters.http.ratelimit
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
          domain: mesh
          timeout: 0.05s                   # longer than the 20 ms that the service may take
          failure_mode_deny: true          # no answer from the service: refuse the request
          status_on_error: {code: ServiceUnavailable}
          enable_x_ratelimit_headers: DRAFT_VERSION_03
          rate_limit_service:
            transport_api_version: V3
            # Istio makes this cluster of the Service "ratelimit" in the namespace "ratelimit".
            grpc_service: {envoy_grpc: {cluster_name: outbound|8081||ratelimit.ratelimit.svc.cluster.local}}
          rate_limits:
          - actions: [{remote_address: {}}]
          # A RequestAuthentication can set this header from a token (outputClaimToHeaders). A request without it is counted
          # by its address alone.
          - actions: [{request_headers: {header_name: x-tenant, descriptor_key: tenant}}]
