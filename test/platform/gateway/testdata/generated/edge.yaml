# A second Gateway beside that of ../gateway.yaml, with every kind of listener, and routes with Envoy Gateway's policies.
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, namespace: default}
spec:
  gatewayClassName: envoy
  listeners:
  - {name: named, protocol: HTTP, port: 8001, hostname: named.test}
  - {name: http, protocol: HTTP, port: 8001}
  - {name: named-tls, protocol: HTTPS, port: 8443, hostname: named.test, tls: {certificateRefs: [{name: server}]}}
  - {name: https, protocol: HTTPS, port: 8443, tls: {certificateRefs: [{name: server}]}}
  - {name: proxied, protocol: HTTP, port: 8002}
  - {name: forwarded, protocol: HTTP, port: 8003}
---
apiVersion: v1
kind: Secret
metadata: {name: server, namespace: default}
type: kubernetes.io/tls
data: {tls.crt: $CERTIFICATE, tls.key: $KEY}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: ClientTrafficPolicy
metadata: {name: http3, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge, sectionName: https}]
  http3: {}
  http2: {initialConnectionWindowSize: 16Mi}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: ClientTrafficPolicy
metadata: {name: proxied, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge, sectionName: proxied}]
  proxyProtocol: {}
  http2: {initialConnectionWindowSize: 16Mi}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: ClientTrafficPolicy
metadata: {name: forwarded, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge, sectionName: forwarded}]
  clientIPDetection: {xForwardedFor: {numTrustedHops: 1}}
  http2: {initialConnectionWindowSize: 16Mi}
---
# The window that max_delay needs. The Gateway eg keeps the default.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: ClientTrafficPolicy
metadata: {name: window, namespace: default}
spec:
  targetRefs:
  - {group: gateway.networking.k8s.io, kind: Gateway, name: edge}
  - {group: gateway.networking.k8s.io, kind: Gateway, name: first}
  - {group: gateway.networking.k8s.io, kind: Gateway, name: second}
  http2: {initialConnectionWindowSize: 16Mi}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: all, namespace: default}
spec:
  parentRefs: [{name: eg}, {name: edge}, {name: first}, {name: second}]
  rules: [{backendRefs: [{group: gateway.envoyproxy.io, kind: Backend, name: backend}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: edge, namespace: default}
spec:
  parentRefs: [{name: edge, sectionName: http}]
  rules:
  - {name: jwt, matches: [{path: {value: /jwt}}, {path: {value: /login}}], backendRefs: &backend [{group: gateway.envoyproxy.io, kind: Backend, name: backend}]}
  - {name: chat, matches: [{path: {value: /v1}}], backendRefs: *backend}
  - {name: key, matches: [{path: {value: /key}}], backendRefs: *backend}
  - {name: global, matches: [{path: {value: /global}}], backendRefs: *backend}
  - {name: local, matches: [{path: {value: /local}}], backendRefs: *backend}
  - {name: upload, matches: [{path: {value: /upload}}], backendRefs: *backend}
  - {name: override, matches: [{path: {value: /limited/override}}], backendRefs: *backend}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata: {name: key, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: edge, sectionName: key}]
  apiKeyAuth: {credentialRefs: [{name: keys}], extractFrom: [{headers: [X-Api-Key]}], sanitize: true}
---
apiVersion: v1
kind: Secret
metadata: {name: keys, namespace: default}
data: {ann: YW5u, bob: Ym9i} # Each key is the name of its client.
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: global, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: edge, sectionName: global}]
  rateLimit: {global: {rules: [{limit: {requests: 5, unit: Year}}]}}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: local, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: edge, sectionName: local}]
  rateLimit: {local: {rules: [{limit: {requests: 5, unit: Day}}]}}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: override, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: edge, sectionName: override}]
  responseOverride:
  - {match: {statusCodes: [{type: Value, value: 403}]}, response: {body: {type: Inline, inline: forbidden}}}
  - {match: {statusCodes: [{type: Value, value: 429}]}, response: {body: {type: Inline, inline: slow down}}}
  - {match: {statusCodes: [{type: Value, value: 503}]}, response: {body: {type: Inline, inline: come back later}}}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: upload, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: edge, sectionName: upload}]
  bandwidthLimit: {request: {limit: {value: 20Ki, unit: Second}}}
---
# A patch of the user's that sets all of local_reply_config. Its name sorts behind that of the generated one.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyPatchPolicy
metadata: {name: replies, namespace: default}
spec:
  targetRef: {group: gateway.networking.k8s.io, kind: Gateway, name: edge}
  type: JSONPatch
  jsonPatches:
  - type: type.googleapis.com/envoy.config.listener.v3.Listener
    name: default/edge/named
    operation:
      op: add
      path: /default_filter_chain/filters/0/typed_config/local_reply_config
      value:
        mappers:
        - filter: {status_code_filter: {comparison: {value: {default_value: 401, runtime_key: none}}}}
          body: {inline_string: log in}
---
# It stands in for the filter of Envoy AI Gateway.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyExtensionPolicy
metadata: {name: chat, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: edge, sectionName: chat}]
  extProc:
  - backendRefs: [{group: gateway.envoyproxy.io, kind: Backend, name: processor}]
    messageTimeout: 30s
    processingMode: {response: {body: Streamed}}
    metadata: {writableNamespaces: [io.envoy.ai_gateway]}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: Backend
metadata: {name: processor, namespace: default}
spec:
  endpoints: [{ip: {address: 127.0.0.1, port: 3001}}]
