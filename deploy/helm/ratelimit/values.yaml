# Everything that can be set. For anything else, patch the manifests: helm install --post-renderer, or deploy/kubernetes.

# The limits. docs/policies.md has all that a policy can say. To use a file of yours: --set-file policies=FILE.
# A replica does not start with mistakes in it: `ratelimit check FILE` finds them first.
policies: |
  domain: mesh
  policies:
    - endpoint_id: address                 # of each client
      descriptor: [{key: remote_address}]
      token_bucket: {rate: 50/s, burst: 100}
      fail_mode: fail_open                 # without Redis, each replica admits 50 a second for all clients together
      fallback_rate_per_process: 50/s
    - endpoint_id: tenant                  # counted as well, if Envoy sends a tenant
      descriptor: [{key: tenant}]
      token_bucket: {rate: 10/s, burst: 20}
      fail_mode: fail_closed               # without Redis: 503
  ---
  # The same limits for deploy/istio/ratelimit.yaml, as in deploy/istio/policies.yaml.
  domain: istio
  policies:
    - endpoint_id: per_address
      per: {address: client_address}
      token_bucket: {rate: 50/s, burst: 100}
      fail_mode: fail_open                   # Without Redis, each replica allows 50 per second for all clients together.
      fallback_rate_per_process: 50/s
    - endpoint_id: per_tenant
      # A client can choose this header. Behind a RequestAuthentication, use {jwt_claim: sub} instead.
      per: {tenant: {header: x-tenant, if_missing: skip}}
      token_bucket: {rate: 10/s, burst: 20}
      fail_mode: fail_closed                 # Without Redis: 503.

# Which pods may ask the service, as "from" of a NetworkPolicy. Name your Envoys: a pod that can ask can use up every limit.
clients: [{namespaceSelector: {}}]

replicas: 2
image: ""                                  # ghcr.io/honestlimit/ratelimit, in the version of this chart
resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 256Mi}                  # none for CPU: a replica that is throttled decides too late

redis:
  # Where your Redis is, such as sentinel://s1,s2,s3/mymaster. Without it, the chart installs a master, two replicas and
  # three Sentinels.
  url: ""
  # For the Redis of the chart: its image, and a Secret with its passwords (deploy/kubernetes/README.md). Without a
  # Secret, the chart makes one. That needs "helm install": tools that use "helm template", such as Argo CD, would change
  # the passwords each time.
  image: redis:8-alpine
  passwords: ""

# More flags of the service (docs/configuration.md), and Secrets whose files they need. Each is in /secrets/NAME:
#   secrets: [my-redis]
#   flags: [--redis-username=limits, --redis-password-file=/secrets/my-redis/password]
flags: []
secrets: []

# Variables for OpenTelemetry (docs/operating.md), such as {name: OTEL_TRACES_EXPORTER, value: otlp}.
env: []

# For the Prometheus Operator: metrics, alerts and, if Grafana looks for them, dashboards.
monitoring:
  enabled: false
  labels: {}                               # that your Prometheus looks for, often {release: kube-prometheus-stack}
