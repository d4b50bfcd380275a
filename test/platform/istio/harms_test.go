//go:build controlplane

package istio_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// The gateway and the sidecar have a buffer and a limit of their own. Only the gateway has the page's buffer.
func sideEffects(t *testing.T) {
	m := start(t, setup{
		policies: "domain: mesh\npolicies:\n- {endpoint_id: all, before_auth: true, per: {client: client_address}, " +
			"sliding_window: {limit: 1000, window: 1d}, response: {headers: false}, fail_mode: fail_closed}\n",
		others: fill(t, "testdata/harmed.yaml") + "---\n" + excerpt.IstioSizeLimit.Text(t),
		flags:  "--proxies both", mode: "PERMISSIVE", enforcing: []pod{gateway},
	})
	upload := func(to pod, size int) int {
		conn, err := caller{to: to}.dial(t.Context(), "tcp", to.ip+":8080")
		kit.Check(t, err)
		return kit.Upload(t, conn, "/orders", size)
	}
	if got := fmt.Sprint(upload(gateway, 4096), upload(gateway, 30000), upload(shop, 30000)); got != "200 413 200" {
		t.Errorf("got %s, want 413 only for the large body at the gateway", got)
	}
	said, err := exec.Command(os.Getenv(serviceVariable), "lint", "--strict", "--policies", m.policyFile, file(t, shop.admin(t, "/config_dump"))).Output()
	if err == nil || !strings.Contains(string(said), "the filter own-buffer holds the body of a request, up to 4096 bytes") {
		t.Errorf("lint of the sidecar ends with %v:\n%s", err, said)
	}
	inside := caller{to: shop}
	inside.expect(t, "200 200 429", "/orders")
	inside.expectRemaining(t, "[0]", "/orders")
}
