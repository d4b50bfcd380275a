# Removes the filters that only Istio's build of Envoy has. They serve its telemetry.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: upstream-envoy, namespace: istio-system}
spec:
  targetRefs: [$TARGETS]
  configPatches:
  - applyTo: HTTP_FILTER
    match:
      listener:
        filterChain:
          filter: {name: envoy.filters.network.http_connection_manager, subFilter: {name: waypoint_downstream_peer_metadata}}
    patch: {operation: REMOVE}
  - applyTo: HTTP_FILTER
    match:
      listener:
        filterChain:
          filter: {name: envoy.filters.network.http_connection_manager, subFilter: {name: waypoint_upstream_peer_metadata}}
    patch: {operation: REMOVE}
