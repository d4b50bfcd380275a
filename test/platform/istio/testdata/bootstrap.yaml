# The part of pilot-agent's bootstrap file that the configuration from istiod depends on.
node:
  id: $KIND~$IP~$NAME.$NS~$NS.svc.cluster.local
  cluster: $NAME
  metadata: {NAMESPACE: $NS, LABELS: {$LABEL}, ISTIO_VERSION: $VERSION, CLUSTER_ID: Kubernetes, ENABLE_HBONE: "$HBONE"}
bootstrap_extensions:
- name: envoy.bootstrap.internal_listener
  typed_config: {"@type": type.googleapis.com/envoy.extensions.bootstrap.internal_listener.v3.InternalListener}
admin: {address: {socket_address: {address: $IP, port_value: 15000}}}
dynamic_resources:
  ads_config: {api_type: DELTA_GRPC, grpc_services: [{envoy_grpc: {cluster_name: xds-grpc}}]}
  cds_config: {ads: {}, initial_fetch_timeout: 0s}
  lds_config: {ads: {}, initial_fetch_timeout: 0s}
static_resources:
  clusters:
  - name: xds-grpc
    http2_protocol_options: {}
    load_assignment:
      cluster_name: xds-grpc
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 192.0.2.1, port_value: 15010}}}}]}]
  - name: sds-grpc
    http2_protocol_options: {}
    load_assignment:
      cluster_name: sds-grpc
      endpoints: [{lb_endpoints: [{endpoint: {address: {pipe: {path: /run/$NAME.sds}}}}]}]
