# For the configuration file of Contour, which is in the ConfigMap "contour" of the namespace "projectcontour".
# These descriptors are for policies with "descriptor". For match and per, see docs/install/contour.md.
rateLimitService:
  extensionService: ratelimit/ratelimit    # extension-service.yaml
  domain: mesh
  failOpen: false                          # no answer from the service: refuse the request
  enableXRateLimitHeaders: true
  # For every HTTPProxy that has no rateLimitPolicy of its own. Ingress and HTTPRoute get no limit.
  defaultGlobalRateLimitPolicy:
    descriptors:
    - entries: [{remoteAddress: {}}]
    # Set this header where you authenticate your callers. A request without it is counted by its address alone.
    - entries: [{requestHeader: {headerName: x-tenant, descriptorKey: tenant}}]
