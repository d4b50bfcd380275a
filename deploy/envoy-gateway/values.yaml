# Values for the Helm chart of Envoy Gateway: it then starts this rate limit service in place of its own.
global:
  images:
    # This image is not published. Replace it with your own: see the project's docs/install/kubernetes.md.
    ratelimit: {image: "ghcr.io/honestlimit/ratelimit:0.17.0"}
config:
  envoyGateway:
    rateLimit:
      timeout: 250ms                       # time for a burst, and for the 20 ms that the service may wait for Redis
      backend: {type: Redis, redis: {url: "redis.redis.svc.cluster.local:6379"}}
    extensionApis: {enableEnvoyPatchPolicy: true} # for the patches in limit.yaml
