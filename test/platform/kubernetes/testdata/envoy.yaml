# An Envoy with the configuration of deploy/envoy, and a pod that may reach nothing.
apiVersion: v1
kind: Pod
metadata: {name: envoy, labels: {app: envoy}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: envoy
    image: test.invalid/envoy:1
    command: [envoy, --config-path, /etc/envoy/envoy.yaml, --concurrency, "1", --log-level, warning]
    resources: {requests: {cpu: 250m}} # Without it, any busy pod of the node keeps Envoy from running for seconds.
    volumeMounts: [{name: config, mountPath: /etc/envoy}]
  volumes: [{name: config, configMap: {name: envoy}}]
---
apiVersion: v1
kind: Pod
metadata: {name: stranger}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: stranger, image: "test.invalid/pause:1"}]
