package generate_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// The second policy makes a filter for the end of a request.
const behindAGateway = `domain: shop
policies:
- {endpoint_id: all, match: {}, sliding_window: {limit: 2, window: 1d}, fail_mode: fail_closed}
- {endpoint_id: slots, match: {path: /slots}, running: {limit: 9, for_at_most: 1h}, fail_mode: fail_open}`

func TestAuthority_LeadsThroughAGatewayThatRoutesByHost(t *testing.T) {
	t.Parallel()
	policies := kit.TempFile(t, "policies.yaml", behindAGateway)
	service := kit.Service(t, kit.Address(t), policies, kit.Redis(t))
	gatewayAdmin, gateway, admin, edge := kit.Address(t), kit.Address(t), kit.Address(t), kit.Address(t)
	kit.Envoy(t, gatewayAdmin, fmt.Sprintf(`admin: {address: {socket_address: %s}}
static_resources:
  listeners:
  - address: {socket_address: %s}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: gateway
          http_filters: [{name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}]
          route_config: {virtual_hosts: [{name: limits, domains: ["limits.test:8443"], routes: [{match: {prefix: /}, route: {cluster: limits}}]}]}
  clusters:
  - {name: limits, http2_protocol_options: {}, load_assignment: {cluster_name: limits, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: %s}}}]}]}}`,
		kit.SocketAddress(gatewayAdmin), kit.SocketAddress(gateway), kit.SocketAddress(service.GRPC)))

	base := kit.Bootstrap(admin, edge, kit.Backend(t, standin.NewBackend(standin.PDFTalk)))
	config := kit.Generate(t, kit.Binary(t), policies, gateway, base, "--authority", "limits.test:8443")
	if strings.Contains(config, "authority: ratelimit") {
		t.Error("a filter has the default authority")
	}
	kit.Output(t, kit.Binary(t), "lint", "--policies", policies, kit.TempFile(t, "envoy.yaml", config))
	kit.Envoy(t, admin, config)
	kit.Client{URL: "http://" + edge}.Want(t, "200 1, 200 0, 429", "/")
}

func TestGenerate_WarnsOfASecondServiceAndRejectsABadAuthority(t *testing.T) {
	t.Parallel()
	policies := kit.TempFile(t, "policies.yaml", behindAGateway)
	for flags, want := range map[string]string{
		"envoy --service a:1 --service b:1":          `0: warning: only the last --service counts, "b:1"`,
		"istio --service a:1 --service b:1":          `0: warning: only the last --service counts, "b:1"`,
		"envoy --service a:1 --authority https://a/": "2: ",
	} {
		var stderr strings.Builder
		cmd := exec.CommandContext(t.Context(), kit.Binary(t), append(strings.Fields("generate "+flags), "--policies", policies)...)
		cmd.Stderr = &stderr
		_ = cmd.Run() // The exit code is compared.
		if got := fmt.Sprintf("%d: %s", cmd.ProcessState.ExitCode(), &stderr); !strings.HasPrefix(got, want) {
			t.Errorf("%s gives %q, want %q", flags, got, want)
		}
	}
}
