# Two Gateways that share their Envoy, and one of its ports.
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: merged}
spec:
  controllerName: gateway.envoyproxy.io/gatewayclass-controller
  parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: merged, namespace: default}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyProxy
metadata: {name: merged, namespace: default}
spec:
  mergeGateways: true
  provider: {type: Host, host: {envoyVersion: 0.0.0}}
  concurrency: 1
  telemetry: {accessLog: {disable: true}}
  extraArgs: [--disable-hot-restart]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: second, namespace: default}
spec:
  gatewayClassName: merged
  listeners: [{name: shared, protocol: HTTP, port: 8010}, {name: own, protocol: HTTP, port: 8011}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: first, namespace: default}
spec:
  gatewayClassName: merged
  listeners: [{name: shared, protocol: HTTP, port: 8010, hostname: named.test}]
