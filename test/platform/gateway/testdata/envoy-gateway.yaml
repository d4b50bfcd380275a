# Envoy Gateway without Kubernetes: it reads its resources from files and starts its Envoy on this machine.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyGateway
gateway:
  controllerName: gateway.envoyproxy.io/gatewayclass-controller
provider:
  type: Custom
  custom:
    resource:
      type: File
      file: {paths: [$DIR/resources]}
    infrastructure:
      type: Host
      host: {configHome: $DIR/config, dataHome: $DIR/data, stateHome: $DIR/state, runtimeDir: $DIR/run}
telemetry:
  metrics:
    prometheus: {disable: true} # the service has the port
logging: {level: {default: warn}}
