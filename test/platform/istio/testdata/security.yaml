apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: istio-system}
spec: {mtls: {mode: $MODE}}
---
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: {name: default, namespace: istio-system}
spec:
  targetRefs: [$TARGETS]
  jwtRules: [{issuer: "$ISSUER", jwks: '$JWKS', outputClaimToHeaders: [{header: x-org, claim: org}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: default, namespace: istio-system}
spec:
  targetRefs: [$TARGETS]
  action: DENY
  rules: [{to: [{operation: {paths: ["*/forbidden"]}}]}]
