# What all routes have in common.
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: envoy}
spec:
  controllerName: gateway.envoyproxy.io/gatewayclass-controller
  parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: envoy, namespace: default}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyProxy
metadata: {name: envoy, namespace: default}
spec:
  provider: {type: Host, host: {envoyVersion: 0.0.0}} # the test puts its own program where this version would be
  concurrency: 1
  telemetry: {accessLog: {disable: true}}
  extraArgs: [--disable-hot-restart] # another Envoy may run on this machine
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: eg, namespace: default}
spec:
  gatewayClassName: envoy
  listeners: [{name: http, protocol: HTTP, port: 8888}]
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: Backend
metadata: {name: backend, namespace: default}
spec:
  endpoints: [{ip: {address: 127.0.0.1, port: 3000}}]
---
# The cost of a request is known after its response: the backend names it in a header. The cost of 0 on arrival cannot be
# written as a number in the limit itself, because Envoy Gateway without Kubernetes fails to store it.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyExtensionPolicy
metadata: {name: usage, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: usage}]
  lua:
    - type: Inline
      inline: |
        function envoy_on_request(handle)
          handle:streamInfo():dynamicMetadata():set("usage", "request", 0)
        end
        function envoy_on_response(handle)
          local tokens = tonumber(handle:headers():get("x-usage") or "0")
          handle:streamInfo():dynamicMetadata():set("usage", "response", tokens)
        end
