# The rate limit service that a QuotaPolicy of Envoy AI Gateway needs, and that its charts do not have. Set the image and REDIS_URL, then:
#
#   kubectl apply -f ratelimit.yaml
#
# Names, namespace and ports are those that the gateway expects.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: envoy-ai-gateway-ratelimit
  namespace: envoy-gateway-system
spec:
  replicas: 2
  selector: {matchLabels: {app: envoy-ai-gateway-ratelimit}}
  template:
    metadata:
      labels: {app: envoy-ai-gateway-ratelimit}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "19001"}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: ratelimit
        # This image is not published. Replace it with your own: see the project's docs/install/kubernetes.md.
        image: ghcr.io/honestlimit/ratelimit:0.17.0
        env:
        - {name: REDIS_URL, value: "redis.redis-system.svc.cluster.local:6379"}
        - {name: CONFIG_TYPE, value: GRPC_XDS_SOTW}
        - {name: CONFIG_GRPC_XDS_SERVER_URL, value: "ai-gateway-controller.envoy-ai-gateway-system.svc.cluster.local:18002"}
        - {name: CONFIG_GRPC_XDS_NODE_ID, value: envoy-ai-gateway-ratelimit}
        - {name: USE_STATSD, value: "false"}
        - {name: USE_PROMETHEUS, value: "true"}
        - {name: PROMETHEUS_ADDR, value: ":19001"}
        ports:
        - {name: grpc, containerPort: 8081}
        - {name: http, containerPort: 8080}
        - {name: metrics, containerPort: 19001}
        # It is ready when it has the quotas, and alive without them.
        readinessProbe: {httpGet: {path: /healthcheck, port: http}, periodSeconds: 5}
        livenessProbe: {httpGet: {path: /healthz, port: http}}
        resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 256Mi}}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
---
apiVersion: v1
kind: Service
metadata:
  name: envoy-ai-gateway-ratelimit
  namespace: envoy-gateway-system
spec:
  selector: {app: envoy-ai-gateway-ratelimit}
  ports: [{name: grpc, port: 8081, targetPort: grpc}]
