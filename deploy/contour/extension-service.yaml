apiVersion: projectcontour.io/v1alpha1
kind: ExtensionService
metadata:
  name: ratelimit
  namespace: ratelimit
spec:
  protocol: h2c
  services: [{name: ratelimit, port: 8081}]
  timeoutPolicy: {response: 50ms}          # longer than the 20 ms that the service may wait for Redis
