# No pod runs. The Services lead to processes of the test.
{apiVersion: v1, kind: Namespace, metadata: {name: ratelimit}}
---
apiVersion: v1
kind: Service
metadata: {name: ratelimit, namespace: ratelimit}
spec: {clusterIP: None, ports: [{name: grpc, port: 8081}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: ratelimit, namespace: ratelimit, labels: {kubernetes.io/service-name: ratelimit}}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1], conditions: {ready: true}}]
ports: [{name: grpc, port: 8081}]
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {clusterIP: None, ports: [{name: http, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: shop, labels: {kubernetes.io/service-name: shop}}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1], conditions: {ready: true}}]
ports: [{name: http, port: 8090}]
---
apiVersion: projectcontour.io/v1
kind: HTTPProxy
metadata: {name: shop}
spec:
  virtualhost: {fqdn: shop.example}
  routes:
  - services: [{name: shop, port: 80}]
  - conditions: [{prefix: /ocr/hidden}]
    services: [{name: shop, port: 80}]
    requestHeadersPolicy: {remove: [x-tenant]}
---
apiVersion: projectcontour.io/v1
kind: HTTPProxy
metadata: {name: secure}
spec:
  virtualhost:
    fqdn: localhost
    tls: {secretName: secure}
    jwtProviders: [{name: issuer, remoteJWKS: {uri: "http://192.0.2.1:8090/keys"}}]
  routes:
  - services: [{name: shop, port: 80}]
  - conditions: [{prefix: /login}]
    services: [{name: shop, port: 80}]
    jwtVerificationPolicy: {require: issuer}
