//go:build controlplane

package gateway_test

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/mtlstest"
)

// The blocks of the guide secure all calls. There are no pods here, so the test writes the files of the two Secrets
// where the guide mounts them.
func TestMTLS(t *testing.T) {
	if peer != "" || !isInside(t) {
		return
	}
	g := prepare(t)
	var values struct{ Secrets, Flags []string }
	kit.Check(t, yaml.Unmarshal([]byte(excerpt.GatewayMTLSValues.Text(t)), &values))
	mount := regexp.MustCompile(`mountPath: ([\w/-]+)`).FindStringSubmatch(excerpt.GatewayMTLSMount.Text(t))[1]
	installCertificates := func() { mtlstest.InstallCertificates(t, "/secrets/"+values.Secrets[0], mount) }
	installCertificates()

	file := g.dir + "/policies.yaml"
	kit.Write(t, file, "domain: shop\npolicies:\n"+
		"- {endpoint_id: one, match: {}, running: {limit: 1, for_at_most: 1h}, fail_mode: fail_closed}\n")
	relay, disconnect := mtlstest.Relay(t, kit.Service(t, "127.0.0.11:9081", file, g.redis, values.Flags...).GRPC)
	generate := func(flags ...string) {
		kit.Write(t, g.dir+"/resources/patch.yaml", kit.Output(t, serviceProgram(t), append([]string{
			"generate", "envoy-gateway", "--policies", file, "--service", relay, "--timeout", envoyTimeout.String(),
			g.dir + "/resources/gateway.yaml", g.dir + "/envoy-gateway.yaml",
		}, flags...)...))
	}
	expectName := func(name string) {
		kit.Write(t, g.dir+"/resources/mtls.yaml",
			strings.ReplaceAll(excerpt.GatewayMTLSPolicy.Text(t), "ratelimit.ratelimit.svc.cluster.local", name))
	}
	kit.Write(t, g.dir+"/resources/traffic.yaml", trafficRoute)
	g.configure(t)
	generate("--only-clusters")
	expectName("other.internal")
	g.startService(t)
	g.startController(t)
	g.startEnvoys(t, 1)
	awaitStatus := func(what string, want int) {
		t.Helper()
		await(t, what, func() error {
			if got := (request{path: "/"}).send(t).status; got != want {
				return fmt.Errorf("a request gets %d", got)
			}
			return nil
		})
	}
	awaitStatus("the route", http.StatusOK)
	admin := strings.TrimSpace(kit.Read(t, g.admins[0]))
	awaitMore := func(counter string) {
		t.Helper()
		name := "cluster.ratelimit_generated." + counter
		before := kit.Stat(t, admin, name)
		await(t, name+" to grow", func() error {
			if now := kit.Stat(t, admin, name); now < before+2 {
				return fmt.Errorf("it was %d, and is %d", before, now)
			}
			return nil
		})
	}
	awaitMore("ssl.fail_verify_san")
	generate()
	awaitStatus("the filters, which reach no service", http.StatusServiceUnavailable)

	expectName("localhost")
	awaitStatus("the right name to be accepted", http.StatusOK)
	awaitStatus("the end of that request to release its slot", http.StatusOK)

	// Neither side trusts the old certificates any longer, so a new connection shows that both have read the new ones.
	awaitMore("health_check.success") // Leaves time for the last release, which disconnect would lose.
	installCertificates()
	disconnect()
	awaitMore("health_check.success")
	awaitStatus("a call with the new certificates", http.StatusOK)
}
