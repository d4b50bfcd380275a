# Generate never sees this file, so it knows no provider. The authorization rule needs the payload under the provider's name.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata: {name: jwt, namespace: default}
spec:
  targetRefs:
  - {group: gateway.networking.k8s.io, kind: HTTPRoute, name: edge, sectionName: jwt}
  - {group: gateway.networking.k8s.io, kind: HTTPRoute, name: edge, sectionName: chat}
  cors: {allowOrigins: ["https://app.test"]}
  jwt:
    providers:
    - {name: staff, issuer: "https://staff.test", localJWKS: {type: Inline, inline: $JWKS}}
    - {name: customers, issuer: "https://customers.test", localJWKS: {type: Inline, inline: $JWKS}}
  authorization:
    defaultAction: Allow
    rules:
    - {action: Deny, principal: {jwt: {provider: customers, claims: [{name: sub, values: [banned]}]}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: orders, namespace: default}
spec:
  parentRefs: [{name: edge, sectionName: http}]
  rules: [{matches: [{path: {value: /orders}}], backendRefs: [{group: gateway.envoyproxy.io, kind: Backend, name: backend}]}]
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata: {name: orders, namespace: default}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: orders}]
  extAuth:
    http: {backendRefs: [{group: gateway.envoyproxy.io, kind: Backend, name: backend}]}
    bodyToExtAuth: {maxRequestBytes: 4096}
