# EnvoyFilters of the user. Their priorities stand for one that is older than the generated resources, and one that is newer.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: error-pages, namespace: istio-system}
spec:
  targetRefs: [$TARGETS]
  priority: -1
  configPatches:
  - applyTo: NETWORK_FILTER
    match:
      listener: {filterChain: {filter: {name: envoy.filters.network.http_connection_manager}}}
    patch:
      operation: MERGE
      value:
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          local_reply_config:
            mappers:
            - filter: {status_code_filter: {comparison: {op: EQ, value: {default_value: 403, runtime_key: forbidden}}}}
              body: {inline_string: keep out}
---
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: passwords, namespace: istio-system}
spec:
  targetRefs: [$TARGETS]
  priority: 1
  configPatches:
  - applyTo: HTTP_FILTER
    match:
      listener: {filterChain: {filter: {name: envoy.filters.network.http_connection_manager}}}
    patch:
      operation: INSERT_FIRST
      value:
        name: reject
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
          default_source_code:
            inline_string: |
              function envoy_on_request(h)
                if h:headers():get("x-password") == "wrong" then h:respond({[":status"] = "401"}, "") end
              end
  - applyTo: HTTP_FILTER
    match:
      listener:
        filterChain:
          filter: {name: envoy.filters.network.http_connection_manager, subFilter: {name: envoy.filters.http.router}}
    patch:
      operation: INSERT_BEFORE
      value:
        name: identify
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
          default_source_code:
            inline_string: |
              function envoy_on_request(h)
                if h:headers():get("x-password") == "right" then h:headers():replace("x-tenant", "ann") end
              end
