# The Kubernetes objects of an ambient mesh, by resource. The application and the rate limit service each have a waypoint,
# which takes the requests to Services and those to pods.
customresourcedefinitions:
- metadata: {name: gateways.gateway.networking.k8s.io}
namespaces:
- metadata: {name: shop, labels: {istio.io/dataplane-mode: ambient, istio.io/use-waypoint: waypoint}}
- metadata: {name: ratelimit, labels: {istio.io/dataplane-mode: ambient, istio.io/use-waypoint: own-waypoint}}
gateways:
- metadata: {name: waypoint, namespace: shop, labels: {istio.io/waypoint-for: all}}
  spec: &waypoint {gatewayClassName: istio-waypoint, listeners: [{name: mesh, port: 15008, protocol: HBONE}]}
  status: {addresses: [{type: Hostname, value: waypoint.shop.svc.cluster.local}]}
- metadata: {name: own-waypoint, namespace: ratelimit, labels: {istio.io/waypoint-for: all}}
  spec: *waypoint
  status: {addresses: [{type: Hostname, value: own-waypoint.ratelimit.svc.cluster.local}]}
services:
- metadata: {name: waypoint, namespace: shop, labels: &managed {gateway.istio.io/managed: istio.io-mesh-controller}}
  spec:
    clusterIP: 192.0.2.140
    selector: &first {gateway.networking.k8s.io/gateway-name: waypoint}
    ports: &mesh [{name: mesh, port: 15008, targetPort: 15008, protocol: TCP, appProtocol: hbone}]
- metadata: {name: own-waypoint, namespace: ratelimit, labels: *managed}
  spec: {clusterIP: 192.0.2.141, selector: &second {gateway.networking.k8s.io/gateway-name: own-waypoint}, ports: *mesh}
- metadata: {name: shop, namespace: shop}
  spec: {clusterIP: 192.0.2.120, selector: {app: shop}, ports: &http [{name: http, port: 8080, targetPort: 8080, protocol: TCP}]}
# The chart's Service is headless. This one has an address, so that both ways lead through the waypoint.
- metadata: {name: ratelimit, namespace: ratelimit}
  spec: {clusterIP: 192.0.2.130, selector: {app: ratelimit}, ports: &grpc [{name: grpc, port: 8081, targetPort: 8081, protocol: TCP}]}
endpointslices:
- metadata: {name: shop, namespace: shop, labels: {kubernetes.io/service-name: shop}}
  addressType: IPv4
  ports: *http
  endpoints: [{addresses: [192.0.2.20], targetRef: {kind: Pod, name: shop, namespace: shop}}]
- metadata: {name: ratelimit, namespace: ratelimit, labels: {kubernetes.io/service-name: ratelimit}}
  addressType: IPv4
  ports: *grpc
  endpoints: [{addresses: [192.0.2.31], targetRef: {kind: Pod, name: ratelimit-1, namespace: ratelimit}}]
pods:
- metadata: {name: waypoint, namespace: shop, labels: {<<: [*managed, *first]}}
  spec: &pod {serviceAccountName: default}
  status: {podIP: 192.0.2.40, <<: &ready {phase: Running, conditions: [{type: Ready, status: "True"}]}}
- metadata: {name: own-waypoint, namespace: ratelimit, labels: {<<: [*managed, *second]}}
  spec: *pod
  status: {podIP: 192.0.2.41, <<: *ready}
- metadata: {name: shop, namespace: shop, labels: {app: shop}, annotations: &captured {ambient.istio.io/redirection: enabled}}
  spec: *pod
  status: {podIP: 192.0.2.20, <<: *ready}
- metadata: {name: ratelimit-1, namespace: ratelimit, labels: {app: ratelimit}, annotations: *captured}
  spec: *pod
  status: {podIP: 192.0.2.31, <<: *ready}
