// Package istio_test gives the output of `ratelimit generate istio` to a real istiod, and checks what the callers of
// its gateway and sidecars see. `make istio` runs it.
package istio_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/test/standin"
)

const (
	policies = "testdata/policies.yaml"
	// limited is what a new key gets if each request is charged once, and unlimited if none is.
	limited, unlimited = "200 200 200 200 429", "200 200 200 200 200"
	// missingKey is the status of if_missing: deny.
	missingKey = "429"
)

func TestIstio(t *testing.T) {
	if os.Getenv(serviceVariable) == "" {
		runInside(t)
		return
	}
	t.Run("Both", both)
	t.Run("Gateways", gateways)
	t.Run("Sidecars", sidecars)
	t.Run("README", readme)
}

// The default flags, and a service without sidecars in a STRICT mesh.
func gateways(t *testing.T) {
	m := start(t, setup{policies: policies, mode: "STRICT", enforcing: []pod{gateway}})
	m.keys(t, caller{to: gateway})
	m.peer(t, "cart").expect(t, unlimited, "/tenant", "x-tenant: acme")
	m.outages(t, caller{to: gateway})
}

// The service has sidecars that accept plaintext.
func sidecars(t *testing.T) {
	m := start(t, setup{
		policies: policies, flags: "--proxies sidecars", mode: "PERMISSIVE", serviceSidecars: true, enforcing: []pod{shop},
	})
	if strings.Contains(shop.admin(t, "/clusters"), "outbound|8081|") {
		t.Error("the Sidecar resource does not hide the service")
	}
	m.keys(t, caller{to: shop})
	caller{to: gateway}.expect(t, limited, "/tenant", "x-tenant: outside")
	caller{to: shop}.expect(t, missingKey, "/caller")
	m.outages(t, caller{to: shop})
}

// The service has sidecars that accept only mTLS.
func both(t *testing.T) {
	m := start(t, setup{
		policies: policies, flags: "--proxies both --service-mtls", mode: "STRICT", serviceSidecars: true,
		enforcing: []pod{gateway, shop},
	})
	outside, cart := caller{to: gateway, from: "192.0.2.3"}, m.peer(t, "cart")
	m.keys(t, cart)
	t.Run("ChargedOnce", func(t *testing.T) {
		outside.expect(t, limited, "/address")
		outside.expect(t, limited, "/claim", m.bearer(t, "outside"))
		outside.expect(t, "200 200", "/tenant", "x-tenant: shared")
		cart.expect(t, "200 200 429", "/tenant", "x-tenant: shared")
		_, header, body := outside.get(t, "/tenant", "x-tenant: headers")
		if got := fmt.Sprint(header.Values("x-ratelimit-remaining")); got != "[3]" {
			t.Errorf("x-ratelimit-remaining is %s, want [3]", got)
		}
		if strings.Contains(body, "X-Ratelimit-Peer") {
			t.Errorf("the application got internal headers:\n%s", body)
		}
	})
	t.Run("Identity", func(t *testing.T) {
		cart.expect(t, limited, "/caller")
		m.peer(t, "search").expect(t, limited, "/caller")
		outside.expect(t, limited, "/caller")
		cart.expect(t, limited, "/tenant", "x-tenant: forged",
			"x-ratelimit-peer-identity: spiffe://cluster.local/ns/istio-system/sa/"+gateway.account)
	})
	m.outages(t, outside, cart)
}

// The test request in deploy/istio/README.md gets the documented headers.
func readme(t *testing.T) {
	start(t, setup{
		policies: "../../deploy/istio/policies.yaml", flags: "--istio-version 1.28", mode: "PERMISSIVE",
		enforcing: []pod{gateway},
	})
	status, header, _ := caller{to: gateway}.get(t, "/", "x-tenant: acme")
	got := fmt.Sprintf("HTTP/1.1 %d %s\nx-ratelimit-remaining: %s\n",
		status, http.StatusText(status), header.Get("x-ratelimit-remaining"))
	if !strings.Contains(fill(t, "../../deploy/istio/README.md"), got) {
		t.Errorf("the README does not show:\n%s", got)
	}
}

// peer is another pod that calls the application.
func (m *mesh) peer(t *testing.T, account string) caller {
	t.Helper()
	return caller{to: shop, cert: certificate(t, m.ca, "shop", account)}
}

func (m *mesh) bearer(t *testing.T, org any) string {
	t.Helper()
	token, err := m.issuer.Sign(map[string]any{"iss": standin.IssuerName, "sub": "user", "org": org})
	check(t, err)
	return "authorization: Bearer " + token
}

// keys checks that requests are counted in the right buckets.
func (m *mesh) keys(t *testing.T, c caller) {
	t.Helper()
	t.Run("Header", func(t *testing.T) {
		c.expect(t, limited, "/tenant", "x-tenant: acme")
		c.expect(t, limited, "/tenant", "x-tenant: globex")
		for _, path := range []string{"//tenant", "/x/../tenant", "/%74enant"} {
			c.expect(t, "429", path, "x-tenant: acme")
		}
		c.expect(t, "400", "/tenant%2Fx", "x-tenant: acme")
		c.expect(t, missingKey, "/tenant")
		c.expect(t, unlimited, "/other", "x-tenant: acme")
	})
	t.Run("Address", func(t *testing.T) {
		c.expect(t, limited, "/address")
		c.expect(t, "429", "/address", "x-forwarded-for: 198.51.100.1", "x-ratelimit-peer-address: 198.51.100.1")
		caller{to: c.to, cert: c.cert, from: "192.0.2.2"}.expect(t, limited, "/address")
	})
	t.Run("Claim", func(t *testing.T) {
		for _, org := range []any{"acme", 12345671, 12345672} {
			c.expect(t, limited, "/claim", m.bearer(t, org))
		}
		c.expect(t, missingKey, "/claim")
		c.expect(t, "401", "/claim", "authorization: Bearer invalid")
	})
	t.Run("Release", func(t *testing.T) {
		held := c.open(t, "/running?hold")
		c.expect(t, "429", "/running")
		held.Body.Close()
		for range 3 {
			lab.Eventually(t, "the only slot to be free", func() bool {
				status, _, _ := c.get(t, "/running")
				return status == http.StatusOK
			})
		}
	})
}

// outages kills one replica and then the other. Both stay in DNS, and their sidecars keep running.
func (m *mesh) outages(t *testing.T, callers ...caller) {
	t.Helper()
	check(t, m.services[0].Kill())
	t.Run("OneReplicaDown", func(t *testing.T) {
		m.awaitHealthy(t, 1)
		for _, c := range callers {
			for i := range 20 {
				c.expect(t, limited, "/tenant", fmt.Sprint("x-tenant: ", c.to.name, i))
			}
		}
	})
	check(t, m.services[1].Kill())
	t.Run("ServiceDown", func(t *testing.T) {
		for _, c := range callers {
			status, _, body := c.get(t, "/tenant", "x-tenant: new")
			if status != http.StatusServiceUnavailable || strings.TrimSpace(body) != `{"detail":"rate limiter unavailable"}` {
				t.Errorf("fail_closed at %s: got %d %q", c.to.name, status, body)
			}
			c.expect(t, "200 429", "/open")
			c.expect(t, unlimited, "/other")
		}
	})
}
