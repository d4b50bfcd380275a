package generate_test

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// listenerWithOwnLimits is an LDS file with a ratelimit filter of the user's, which makes no calls.
const listenerWithOwnLimits = `resources:
- "@type": type.googleapis.com/envoy.config.listener.v3.Listener
  name: limited
  address: {socket_address: %s}
  filter_chains:
  - filters:
    - name: http
      typed_config:
        "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
        stat_prefix: edge
        route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: backend}}]}]}
        http_filters:
        - name: own
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
            domain: own
            rate_limit_service: {grpc_service: {envoy_grpc: {cluster_name: backend}}}
        - {name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
`

func TestUninstall_LoopEndsBesideARateLimitFilterOfTheUser(t *testing.T) {
	t.Parallel()
	at, policies := kit.Addresses(t, 3), kit.TempFile(t, "policies.yaml", file("endpoint_id: all, match: {}, "+daily(10)))
	admin, service := at[0], kit.Service(t, kit.Address(t), policies, kit.Redis(t))
	generate := func(file string, flags ...string) string {
		return kit.Generate(t, kit.Binary(t), policies, service.GRPC, file, flags...)
	}
	plain := fmt.Sprintf(listenerWithOwnLimits, kit.SocketAddress(at[1]))
	lds := kit.TempFile(t, "lds.yaml", generate(plain))
	bootstrap := fmt.Sprintf("node: {id: edge, cluster: edge}\ndynamic_resources: {lds_config: {path_config_source: {path: %q}}}\n", lds) +
		kit.Bootstrap(admin, at[2], kit.Backend(t, http.HandlerFunc(backend)))
	bootstrap = generate(bootstrap, "--only-clusters")
	kit.Lint(t, policies, bootstrap, kit.Read(t, lds))
	envoy := kit.Start(t, lab.Command{Name: "Envoy", Path: kit.EnvoyBinary(t), Args: []string{
		"--config-yaml", bootstrap, "--disable-hot-restart", "--concurrency", "1", "--drain-time-s", "2",
	}})
	kit.AwaitReady(t, envoy, lab.HTTPOK("http://"+admin+"/ready"))
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 1")
	client{t: t, addr: at[1]}.want("200 9", "/")

	oneRound := "seq() { echo 1; }; sleep() { :; }; ENVOY_ADMIN=" + admin + "\n" + excerpt.EnvoyAwaitDrain.Text(t)
	succeeds := func() bool { return exec.CommandContext(t.Context(), "bash", "-c", oneRound).Run() == nil }
	if succeeds() {
		t.Fatal("the loop succeeds while the filters are installed")
	}
	kit.Write(t, lds, plain)
	labtest.Eventually(t, "the loop to succeed", succeeds)
	if kit.Stat(t, admin, "listener_manager.total_.*_draining") > 0 {
		t.Error("the loop succeeds during the drain")
	}
	if !strings.Contains(kit.Page(t, admin, "/stats"), "cluster.backend.ratelimit.generated.ok") {
		t.Error("Envoy has no counter left that the loop could take for a filter")
	}
}
