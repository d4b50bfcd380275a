apiVersion: projectcontour.io/v1alpha1
kind: ExtensionService
metadata:
  name: ratelimit
  namespace: ratelimit
spec:
  protocol: h2c
  services: [{name: ratelimit, port: 8081}]
  timeoutPolicy: {response: 250ms}         # time for a burst, and for the 20 ms that the service may wait for Redis
  # With Envoy's default of 1,024, the calls of a larger burst fail.
  circuitBreakerPolicy: {maxRequests: 65536, maxPendingRequests: 65536}
