# What docs/install/envoy-gateway.md expects to be there: a Gateway, a route with its backend, and a Redis.
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: envoy}
spec:
  controllerName: gateway.envoyproxy.io/gatewayclass-controller
  parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: envoy, namespace: default}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyProxy
metadata: {name: envoy}
spec:
  concurrency: 1
  telemetry: {accessLog: {disable: true}}
  provider:
    type: Kubernetes
    kubernetes:
      envoyService: {type: ClusterIP}
      envoyDeployment: {name: envoy, container: {image: "test.invalid/envoy:1"}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: eg}
spec:
  gatewayClassName: envoy
  listeners: [{name: http, protocol: HTTP, port: 10000}]
  allowedListeners: {namespaces: {from: Same}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: ListenerSet
metadata: {name: more}
spec: {parentRef: {name: eg}, listeners: [{name: http, protocol: HTTP, port: 10001}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: api}
spec: {parentRefs: [{name: eg}, {kind: ListenerSet, name: more}], rules: [{backendRefs: [{name: backend, port: 8080}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: backend}
spec: {ports: [{name: http, port: 8080}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: backend, labels: {kubernetes.io/service-name: backend}}
addressType: IPv4
ports: [{name: http, port: 8080}]
endpoints: [{addresses: [CONTROL_PLANE], conditions: {ready: true}}]
---
apiVersion: v1
kind: Namespace
metadata: {name: redis}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis, namespace: redis}
spec:
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec: {containers: [{name: redis, image: "docker.io/library/redis:8.12-alpine", command: [redis-server, --protected-mode, "no"]}]}
---
apiVersion: v1
kind: Service
metadata: {name: redis, namespace: redis}
spec: {selector: {app: redis}, ports: [{port: 6379}]}
