//go:build controlplane

package istio_test

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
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

// The gateway has a Wasm filter that denies a body with "!", and both blocks of the page.
func bodies(t *testing.T, isOldest bool) {
	// Istio turns a WasmPlugin into this, but not if it reads its resources from files, as here.
	const firewall = `apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: scanner, namespace: istio-system}
spec: {selector: {matchLabels: {istio: ingressgateway}}, phase: AUTHN, wasm: {url: "file://%s"}}
`
	// For a retry, the router keeps a small body in the buffer, where the filter would still find it.
	const toShop = "retries: {attempts: 0}, route: [{destination: {host: shop.shop.svc.cluster.local}}]},"
	code := kit.TempFile(t, "scanner.wasm", kit.Read(t, "../../agree/testdata/scanner.wasm"))
	m := start(t, setup{
		policies: "domain: mesh\npolicies:\n- {endpoint_id: login, match: {path: /login}, " + fourPerHour + "}\n",
		others:   fmt.Sprintf(firewall, code) + "---\n" + excerpt.IstioUnbuffered.Text(t) + "---\n" + excerpt.IstioSizeLimit.Text(t),
		routes:   "{name: unbuffered, match: [{uri: {exact: /chat}}, {uri: {exact: /upload}}], " + toShop + "{" + toShop,
		flags:    "--istio-version 1.28", mode: "PERMISSIVE", isOldest: isOldest, enforcing: []pod{gateway},
	})
	outside := caller{to: gateway}
	connect := func() net.Conn {
		conn, err := outside.dial(t.Context(), "tcp", gateway.ip+":8080")
		kit.Check(t, err)
		return conn
	}
	if got := fmt.Sprint(kit.Upload(t, connect(), "/orders", 30000), kit.Upload(t, connect(), "/upload", 30000)); got != "413 200" {
		t.Errorf("a large body gets %s, want 413 only on the route with the buffer", got)
	}

	otherRequests := func() { outside.expect(t, unlimited, "/orders") }
	if got := kit.UploadInParts(t, connect(), "/orders", "!", otherRequests, "a").Status; got != http.StatusForbidden {
		t.Errorf("behind the buffer, a forbidden body gets %d", got)
	}
	gateway.awaitIdle(t)
	forwarded := func() { kit.AwaitPage(t, gateway.ip+":15000", "/stats?filter=shop.*upstream_rq_active", ": 1") }
	if got := kit.UploadInParts(t, connect(), "/upload", "!", forwarded, "a").Status; got != http.StatusOK {
		t.Errorf("without the buffer, a forbidden body gets %d: if Envoy has mended that, correct the manual", got)
	}
	said := kit.Output(t, os.Getenv(serviceVariable), "lint", "--policies", m.policyFile, file(t, gateway.admin(t, "/config_dump")))
	if !regexp.MustCompile(`on route .*(unbuffered|/upload).*scanner.* may read the body`).MatchString(said) {
		t.Errorf("lint does not name the routes without the buffer:\n%s", said)
	}

	socket := outside.client().Open(t, "/chat", "connection: upgrade", "upgrade: websocket")
	defer socket.Body.Close()
	if socket.StatusCode != http.StatusSwitchingProtocols {
		t.Errorf("a WebSocket gets %s", socket.Status)
	}
	outside.expect(t, limited, "/login")
}
