package generate

import (
	"fmt"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// maxCalls replaces Envoy's defaults of 1,024 concurrent calls and 3 concurrent retries, above which calls fail. All of
// them may use one connection, because an Envoy that stops opens no other for the releases of its slots.
const maxCalls = 65536

// maxFrames is how many frames may wait for the socket, before Envoy closes the connection and fails all its calls.
// A call has two, and a third if it is reset.
const maxFrames = 4 * maxCalls

// callsCluster is the one that the filters call. Envoy resets the calls of a cluster that it replaces, but not those
// that have only passed through it. So the cluster of the service can change under traffic, and this text never may.
var callsCluster = fmt.Sprintf(`name: %s # Never changes, so that no call fails when the other cluster does.
alt_stat_name: ratelimit_generated
lb_policy: CLUSTER_PROVIDED
cluster_type: {name: aggregate, typed_config: {"@type": %sclusters.aggregate.v3.ClusterConfig, clusters: [%s]}}
circuit_breakers: {thresholds: [{max_retries: 65536}]}`, envoyconf.Calls, extensions, Name)

// serviceCluster returns the cluster of the service. It uses no replica that is down, and does not wait if all are.
// Its health checks tell the service what the proxy was generated for, also while there is no traffic.
//
// The health check is a gRPC call written as HTTP, because only Envoy's HTTP checker reads x-envoy-degraded. It passes
// only for SERVING, so a replica that is starting gets no calls, and neither does an older one that drains.
// With the default update_merge_window, a worker could go on calling a failed replica for another second.
// Without alt_stat_name, Envoy would take the part of the name after the dot for a part of each metric's name.
func (c *chain) serviceCluster() string {
	return fmt.Sprintf(`name: %s
alt_stat_name: ratelimit_generated
type: %s
connect_timeout: %[7]s
%[14]s
load_assignment:
  cluster_name: %[1]s
  policy: {overprovisioning_factor: 100000} # A degraded replica gets calls only if no other is healthy.
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: %[3]s, port_value: %d}}}
typed_extension_protocol_options:
  envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    "@type": %supstreams.http.v3.HttpProtocolOptions
    explicit_http_config:
      http2_protocol_options: {max_concurrent_streams: %[12]d, max_outbound_frames: %[17]d,
        max_outbound_control_frames: %[17]d, connection_keepalive: {interval: 10s, timeout: %[8]s}}
circuit_breakers: {thresholds: [{max_requests: %[12]d, max_pending_requests: %[12]d, max_retries: %[12]d}]}
health_checks:
- timeout: %[6]s
  interval: %[15]s
  no_traffic_interval: %[15]s
  unhealthy_threshold: 2
  healthy_threshold: 1
  http_health_check: # A gRPC health check, sent as HTTP so that a replica can answer "degraded".
    host: %[18]s
    method: POST
    path: /grpc.health.v1.Health/Check
    codec_client_type: HTTP2
    send: {text: "0000000000"} # An empty request.
    receive: [{text: "00000000020801"}] # SERVING
    request_headers_to_add:
    - header: {key: content-type, value: application/grpc}
    - header: {key: %[13]s, value: %[16]s}
    - header: {key: %[9]s, value: "%%HOSTNAME%%"}
    - header: {key: %s, value: %s}
common_lb_config: {healthy_panic_threshold: {value: 0}, update_merge_window: 0s}`,
		Name, c.discovery(), quote(c.cfg.Host), c.cfg.Port, extensions,
		seconds(max(c.cfg.Timeout, manifest.MinCheckTimeout)), seconds(max(c.cfg.Timeout, time.Second)),
		seconds(max(c.cfg.Timeout, 2*time.Second)), manifest.NameHeader, manifest.Header, c.manifest(), maxCalls,
		manifest.DegradedHeader, c.balancer(), seconds(manifest.CheckInterval), seconds(c.cfg.Timeout), maxFrames,
		c.authority())
}

// authority returns Config.Authority as YAML.
func (c *chain) authority() string {
	if c.cfg.Authority == "" {
		return "ratelimit"
	}
	return quote(c.cfg.Authority)
}

// balancer returns the field that chooses a replica for each call: the one that a header names, if the policies need
// that, and otherwise any. With round robin, one of two replicas could get all checks and the other all usage reports.
func (c *chain) balancer() string {
	if manifest.NeedsEndsBack(c.included) {
		return namedReplica
	}
	return anyReplica
}

const anyReplica = "lb_policy: RANDOM"

var namedReplica = fmt.Sprintf(
	`load_balancing_policy: # While Redis is down, the end of a request returns to its replica.
  policies:
  - typed_extension_config:
      name: envoy.load_balancing_policies.override_host
      typed_config:
        "@type": %sload_balancing_policies.override_host.v3.OverrideHost
        override_host_sources: [{header: %s}]
        fallback_policy:
          policies:
          - typed_extension_config:
              name: envoy.load_balancing_policies.random
              typed_config: {"@type": %[1]sload_balancing_policies.random.v3.Random}`, extensions, match.ReplicaHeader)
