# A limit: the routes that it governs, each for the path that is its name, and the policy with its rule.
{{- range .Routes}}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: {{.}}, namespace: default}
spec:
  parentRefs: [{name: eg}]
  rules:
    - matches: [{path: {type: PathPrefix, value: /{{.}}}}]
      backendRefs: [{group: gateway.envoyproxy.io, kind: Backend, name: backend}]
---
{{- end}}
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: {{index .Routes 0}}, namespace: default}
spec:
  targetRefs: [{{range .Routes}}{group: gateway.networking.k8s.io, kind: HTTPRoute, name: {{.}}}, {{end}}]
  rateLimit:
    global:
      rules: [{{.Rule}}]
