//go:build controlplane

// Package istio_test gives the output of `ratelimit generate istio` to a real istiod, and checks what the callers of
// its gateway, sidecars and waypoints see. `make istio` runs it.
package istio_test

import (
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

const (
	// limited is what a new key gets if each request is charged once, and unlimited if none is.
	limited, unlimited = "200 200 200 200 429", "200 200 200 200 200"
	// missingKey is the status of if_missing: deny.
	missingKey = "429"
	// fourPerHour are the fields of a policy whose answers are limited.
	fourPerHour = "token_bucket: {rate: 1/h, burst: 4}, fail_mode: fail_closed"
	perCaller   = "  - {endpoint_id: caller, match: {path_prefix: /caller}, per: {caller: mtls_identity}, " + fourPerHour + "}\n"
)

func TestIstio(t *testing.T) {
	if os.Getenv(serviceVariable) == "" {
		runInside(t)
		return
	}
	t.Run("Both", both)
	t.Run("Gateways", gateways)
	t.Run("Sidecars", sidecars)
	t.Run("Oldest", oldest)
	t.Run("LoginAndExports", loginAndExports)
	t.Run("MaxDelay", maxDelay)
	t.Run("SideEffects", sideEffects)
	t.Run("Bodies", func(t *testing.T) { bodies(t, false) })
	t.Run("BodiesWithOldest", func(t *testing.T) { bodies(t, true) })
	t.Run("SickReplica", func(t *testing.T) { sickReplica(t, false) })
	t.Run("SickReplicaWithSidecar", func(t *testing.T) { sickReplica(t, true) })
	t.Run("OutlierDetection", outlierDetection)
	t.Run("AllWaypoints", everyWaypoint)
	t.Run("OneWaypoint", oneWaypoint)
	t.Run("SidecarWithTunnels", sidecarWithTunnels)
	t.Run("Guide", guide)
	t.Run("Upgrade", upgrade)
	t.Run("LifeCycle", lifeCycle)
}

// startShop runs testdata/policies.yaml and those of s, beside the EnvoyFilters of testdata/others.yaml.
func startShop(t *testing.T, s setup) *mesh {
	t.Helper()
	s.policies, s.others = fill(t, "testdata/policies.yaml")+s.policies, fill(t, "testdata/others.yaml")
	return start(t, s)
}

// The default flags, and a service without sidecars in a STRICT mesh.
func gateways(t *testing.T) {
	m := startShop(t, setup{policies: perCaller, mode: "STRICT", enforcing: []pod{gateway}})
	outside := caller{to: gateway}
	m.keys(t, outside)
	m.neighbours(t, outside)
	outside.expect(t, "402", "/paid")
	m.peer(t, "cart").expect(t, unlimited, "/tenant", "x-tenant: acme")
	m.edit(t, "/new", outside)
	m.outages(t, outside)
}

// The service has sidecars that accept plaintext.
func sidecars(t *testing.T) {
	m := startShop(t, setup{
		policies: perCaller, flags: "--proxies sidecars", mode: "PERMISSIVE", serviceSidecars: true, enforcing: []pod{shop},
	})
	if strings.Contains(shop.admin(t, "/clusters"), "outbound|8081|") {
		t.Error("the Sidecar resource does not hide the service")
	}
	plain := caller{to: shop}
	t.Run("OnlyMatching", func(t *testing.T) {
		plain.expect(t, unlimited, "/other", "x-tenant: first")
		plain.expect(t, "200", "/tenant", "x-tenant: first")
		if got := shop.calls(t); got != "1" {
			t.Errorf("the sidecar has made %s calls, want 1", got)
		}
	})
	m.keys(t, plain)
	m.neighbours(t, plain)
	caller{to: gateway}.expect(t, limited, "/tenant", "x-tenant: outside")
	plain.expect(t, missingKey, "/caller")
	plain.expect(t, "402", "/paid")
	m.edit(t, "/usage/new", plain) // The sidecar asks about everything below /usage.
	m.outages(t, plain)
}

// The service has sidecars that accept only mTLS.
func both(t *testing.T) {
	m := startShop(t, setup{
		policies: perCaller, flags: "--proxies both --service-mtls", mode: "STRICT", serviceSidecars: true,
		enforcing: []pod{gateway, shop},
	})
	outside, cart := caller{to: gateway, from: "192.0.2.3"}, m.peer(t, "cart")
	m.keys(t, cart)
	m.neighbours(t, cart)
	m.chargedOnce(t, outside, cart)
	t.Run("Identity", func(t *testing.T) {
		cart.expect(t, limited, "/caller")
		m.peer(t, "search").expect(t, limited, "/caller")
		outside.expect(t, limited, "/caller")
		cart.expect(t, limited, "/tenant", "x-tenant: forged", "x-ratelimit-own-part: identity")
	})
	m.edit(t, "/usage/new", outside, cart)
	m.outages(t, outside, cart)
}

// The proxies are as old as they may be, the sidecars ask about everything, and no policy has mtls_identity.
func oldest(t *testing.T) {
	m := startShop(t, setup{
		flags: "--proxies both --send all --istio-version 1.28", isOldest: true, mode: "PERMISSIVE", normalization: "NONE",
		serviceSidecars: true, enforcing: []pod{gateway, shop},
	})
	outside, cart := caller{to: gateway, from: "192.0.2.3"}, m.peer(t, "cart")
	t.Run("OnlyTheGatewayAsks", func(t *testing.T) {
		outside.expect(t, limited, "/tenant", "x-tenant: first")
		if got := shop.calls(t); got != "0" {
			t.Errorf("the sidecar has made %s calls, want 0", got)
		}
	})
	m.keys(t, cart)
	m.neighbours(t, cart)
	m.chargedOnce(t, outside, cart)
	m.edit(t, "/new", outside, cart)
	m.outages(t, outside, cart)
}

// Policies with templates, a query, a list in a claim, an estimate and a block hold at a gateway and at a sidecar.
func loginAndExports(t *testing.T) {
	m := start(t, setup{
		policies: fill(t, "testdata/login-and-exports.yaml"), flags: "--proxies both", mode: "PERMISSIVE",
		enforcing: []pod{gateway, shop},
	})
	callers := []caller{{to: gateway, from: "192.0.2.3"}, m.peer(t, "cart")}
	admin, user := m.withRoles(t, "user", "admin"), m.withRoles(t, "user")
	for _, c := range callers {
		t.Run("Exports/"+c.to.name, func(t *testing.T) {
			users := "/users/" + c.to.name
			c.expect(t, "200", "POST "+users+"/export", user) // It costs 5 of 7.
			c.expect(t, "200 200 429", users+"/files/a?page=1&format=pdf")
			c.expect(t, unlimited, users+"/files/a?format=csv")
			c.expect(t, unlimited, "POST "+users+"/export", admin)
			c.expect(t, "200 429", "POST "+users+"2/export")
			_, header, body := c.get(t, "POST "+users+"/export", user)
			if body != `{"error": "export limit reached"}` || header.Get("content-type") != "application/json" {
				t.Errorf("got %q as %s, want the policy's JSON", body, header.Get("content-type"))
			}
		})
		t.Run("Login/"+c.to.name, func(t *testing.T) { login(t, c) })
	}
	for _, service := range m.services {
		kit.Check(t, service.Kill())
	}
	t.Run("ServiceDown", func(t *testing.T) {
		for _, c := range callers {
			users := "/users/" + c.to.name
			c.expect(t, "503", "POST /login")
			c.expect(t, "200 429", "POST "+users+"/export", user)
			c.expect(t, "200 200 429", users+"/files/a?format=pdf")
			if _, header, _ := c.get(t, users+"/files/a?format=pdf"); header.Get("retry-after") != "60" {
				t.Errorf("the outage rules answer with %v, want retry-after", header)
			}
			c.expect(t, unlimited, users+"/files/a?format=csv")
			c.expect(t, unlimited, "POST "+users+"/export", admin)
		}
	})
}

// A burst through a gateway and a sidecar waits once, and reaches the application at the policy's rate.
func maxDelay(t *testing.T) {
	start(t, setup{
		policies: "domain: mesh\npolicies:\n- {endpoint_id: mail, match: {path: /mail}, token_bucket: {rate: 50/s, burst: 1}, " +
			"max_delay: 5s, fail_mode: fail_closed}\n",
		flags: "--proxies both", mode: "PERMISSIVE", enforcing: []pod{gateway, shop},
	})
	callers := []caller{{to: gateway}, {to: shop}}
	kit.SendBurst(200, func(i int) http.Header {
		reply, _ := callers[i%2].client().Try(t.Context(), "/mail") // The burst counts a failure.
		return reply.Header
	}).WantPaced(t, 20*time.Millisecond)
	var counted float64
	for _, p := range replicas {
		counted += kit.Metrics(t, p.ip+":9090").Sum("ratelimit_policy_delay_seconds_count")
	}
	if counted != 200 {
		t.Errorf("the replicas have given out %v turns, want 200", counted)
	}
}

// login checks that only failed logins count, whether Istio or the application rejects them, and that they block.
func login(t *testing.T, c caller) {
	t.Helper()
	// A slow refund would deny the next login, and block the client.
	for range 6 {
		c.expect(t, "200", "POST /login")
		c.to.awaitIdle(t)
	}
	c.expect(t, "401 401 401", "POST /login", "authorization: Bearer invalid")
	c.expect(t, "403 403 429", "POST /login", "x-status: 403")
	status, header, _ := c.get(t, "POST /login")
	const window = 600
	if wait, _ := strconv.Atoi(header.Get("retry-after")); status != http.StatusTooManyRequests || wait <= 2*window {
		t.Errorf("got %d with retry-after %d, want a block of an hour", status, wait)
	}
	c.expectRemaining(t, "[]", "POST /login")
}

// The test request in docs/install/istio.md gets the documented headers.
func guide(t *testing.T) {
	start(t, setup{
		policies: fill(t, "../../../deploy/istio/policies.yaml"), flags: "--istio-version 1.28", mode: "PERMISSIVE",
		enforcing: []pod{gateway},
	})
	status, header, _ := caller{to: gateway}.get(t, "/", "x-tenant: acme")
	got := fmt.Sprintf("HTTP/1.1 %d %s\nx-ratelimit-remaining: %s\n",
		status, http.StatusText(status), header.Get("x-ratelimit-remaining"))
	if got != excerpt.IstioAnswer.Text(t) {
		t.Errorf("the guide does not show:\n%s", got)
	}
}

// The resources of today replace those that the last release has generated, and keep their buckets.
func upgrade(t *testing.T) {
	commits := strings.Fields(kit.Read(t, "../../upgrade/released.txt"))
	released := func(file, from, to string) string {
		return strings.ReplaceAll(kit.Output(t, "git", "show", commits[len(commits)-1]+":deploy/istio/"+file), from, to)
	}
	m := start(t, setup{
		policies: released("policies.yaml", "rate: 10/s", "rate: 1/h"), mode: "PERMISSIVE",
		applied: released("ratelimit.yaml", "timeout: 0.25s", "timeout: 4s"), enforcing: []pod{gateway},
	})
	outside := caller{to: gateway}
	outside.expectRemaining(t, "[19]", "/", "x-tenant: acme")
	m.apply(t, m.generate(t))
	labtest.Eventually(t, "the new listener", func() bool {
		return strings.Contains(gateway.admin(t, "/config_dump?resource=dynamic_listeners&mask=active_state"), `"timeout": "3s"`)
	})
	m.awaitHealthy(t, 2)
	outside.expectRemaining(t, "[18]", "/", "x-tenant: acme")
}

// peer is another pod that calls the application.
func (m *mesh) peer(t *testing.T, account string) caller {
	t.Helper()
	return caller{to: shop, cert: certificate(t, m.ca, "shop", account)}
}

func (m *mesh) bearer(t *testing.T, org any) string {
	t.Helper()
	return m.withClaim(t, "org", org)
}

func (m *mesh) withRoles(t *testing.T, roles ...string) string {
	t.Helper()
	return m.withClaim(t, "realm_access", map[string]any{"roles": roles})
}

// withClaim returns the header with a JWT.
func (m *mesh) withClaim(t *testing.T, name string, value any) string {
	t.Helper()
	token, err := m.issuer.Sign(map[string]any{"iss": standin.IssuerName, "sub": "user", name: value})
	kit.Check(t, err)
	return "authorization: Bearer " + token
}

// keys checks that requests are counted in the right buckets.
func (m *mesh) keys(t *testing.T, c caller) {
	t.Helper()
	t.Run("Header", func(t *testing.T) {
		c.expect(t, limited, "/tenant", "x-tenant: acme")
		c.expect(t, limited, "/tenant", "x-tenant: globex")
		for _, path := range []string{"//tenant", "/x/../tenant", "/%74enant", "/tenant%2Fx"} {
			c.expect(t, "429", path, "x-tenant: acme")
		}
		c.expect(t, missingKey, "/tenant")
		c.expect(t, unlimited, "/other", "x-tenant: acme")
	})
	t.Run("Address", func(t *testing.T) {
		c.expect(t, limited, "/address")
		c.expect(t, "429", "/address", "x-forwarded-for: 198.51.100.1", "x-ratelimit-own-client: 198.51.100.1")
		other := c
		other.from = "192.0.2.2"
		other.expect(t, limited, "/address")
	})
	t.Run("Claim", func(t *testing.T) {
		for _, org := range []any{"acme", 12345671, 12345672} {
			c.expect(t, limited, "/claim", m.bearer(t, org))
		}
		c.expect(t, missingKey, "/claim")
		c.expect(t, "401", "/claim", "authorization: Bearer invalid")
	})
	t.Run("VerifiedHeader", func(t *testing.T) { m.verifiedHeader(t, c) })
	t.Run("End", func(t *testing.T) { callAtEnd(t, c) })
}

// verifiedHeader checks that a header which Istio has removed gives no new bucket, nor uses that of its tenant.
func (m *mesh) verifiedHeader(t *testing.T, c caller) {
	t.Helper()
	for i, want := range strings.Fields(limited) {
		c.expect(t, want, "/verified", fmt.Sprint("x-org: ", c.to.name, i))
	}
	c.expect(t, limited, "/verified", m.bearer(t, c.to.name+"0"), "x-org: other")
}

// callAtEnd checks that the end of a request releases its slot, and charges its usage once.
func callAtEnd(t *testing.T, c caller) {
	t.Helper()
	tenant := "x-tenant: " + c.to.name
	held := c.client().Open(t, "/running?hold", tenant)
	c.expect(t, "429", "/running", tenant)
	held.Body.Close()
	for range 3 {
		labtest.Eventually(t, "the only slot to be free", func() bool {
			status, _, _ := c.get(t, "/running", tenant)
			return status == http.StatusOK
		})
	}

	c.expectRemaining(t, "[100]", "/usage", tenant, "x-used: 30")
	labtest.Eventually(t, "the usage to be charged", func() bool {
		_, header, _ := c.get(t, "/usage", tenant)
		return header.Get("x-ratelimit-remaining") == "70"
	})
}

// neighbours checks that the filters work with those of Istio and of the user, and leave their settings alone.
func (m *mesh) neighbours(t *testing.T, c caller) {
	t.Helper()
	t.Run("BeforeAuth", func(t *testing.T) { beforeAuth(t, c) })
	t.Run("KeyFromAFilter", func(t *testing.T) {
		c.expect(t, limited, "/tenant", "x-password: right")
	})
	t.Run("ReplyMapper", func(t *testing.T) {
		if status, _, body := c.get(t, "/forbidden"); status != http.StatusForbidden || body != "keep out" {
			t.Errorf("got %d %q, want the reply of the user's mapper", status, body)
		}
	})
	t.Run("PathSettings", func(t *testing.T) {
		const path = "/other/./a//b%2Fc"
		want := map[string]string{"": "/other/a//b%2Fc", "NONE": path}[m.normalization]
		if status, _, body := c.get(t, path); !strings.HasPrefix(body, want+"\n") {
			t.Errorf("got %d %q, want the application to get %s", status, body, want)
		}
	})
}

// beforeAuth checks that only a policy with before_auth counts what is rejected, whichever filter does that.
func beforeAuth(t *testing.T, c caller) {
	t.Helper()
	c.from = map[pod]string{gateway: "192.0.2.4", shop: "192.0.2.5", waypoint: "192.0.2.5"}[c.to]
	for _, path := range []string{"/address", "/login"} {
		c.expect(t, "401", path, "authorization: Bearer invalid")
		c.expect(t, "403", path+"/forbidden")
		c.expect(t, "401", path, "x-password: wrong")
	}
	c.expect(t, "200 429", "/login")
	c.expect(t, "429", "/login", "authorization: Bearer invalid")
	c.expect(t, limited, "/address")
}

// chargedOnce checks that a sidecar does not charge what the gateway has, and that both use the same buckets.
func (m *mesh) chargedOnce(t *testing.T, outside, peer caller) {
	t.Helper()
	t.Run("ChargedOnce", func(t *testing.T) {
		outside.expect(t, limited, "/address")
		outside.expect(t, limited, "/claim", m.bearer(t, "outside"))
		outside.expect(t, "200 200", "/tenant", "x-tenant: shared")
		peer.expect(t, "200 200 429", "/tenant", "x-tenant: shared")
		outside.expectRemaining(t, "[3]", "/tenant", "x-tenant: headers")
		if _, _, body := outside.get(t, "/tenant", "x-tenant: headers"); strings.Contains(body, "X-Ratelimit") {
			t.Errorf("the application got internal headers:\n%s", body)
		}
		outside.expect(t, limited, "/login")
		beforeAuth(t, outside) // A second client. The sidecar would count both under the gateway's address.
		callAtEnd(t, outside)
	})
}

// edit checks that a policy for a new path holds, without any change to the resources.
func (m *mesh) edit(t *testing.T, path string, callers ...caller) {
	t.Helper()
	t.Run("Edit", func(t *testing.T) {
		m.addPolicy(t, "added", "match: {path: "+path+"}, per: {tenant: {header: x-tenant}}, "+fourPerHour)
		for _, c := range callers {
			c.expect(t, limited, path, "x-tenant: "+c.to.name)
		}
	})
}

// outages kills one replica and then the other. Both stay in DNS, and their sidecars keep running.
func (m *mesh) outages(t *testing.T, callers ...caller) {
	t.Helper()
	kit.Check(t, m.services[0].Kill())
	t.Run("OneReplicaDown", func(t *testing.T) {
		m.awaitHealthy(t, 1)
		for _, c := range callers {
			for i := range 20 {
				c.expect(t, limited, "/tenant", fmt.Sprint("x-tenant: ", c.to.name, i))
			}
		}
	})
	kit.Check(t, m.services[1].Kill())
	t.Run("ServiceDown", func(t *testing.T) {
		for _, c := range callers {
			c.expectUnavailable(t)
			m.verifiedHeader(t, c)
			c.expect(t, "200 429", "/open")
			c.expect(t, unlimited, "/other")
		}
	})
}

// expectUnavailable checks that requests which fail closed get the 503 of the generated reply mapper.
func (c caller) expectUnavailable(t *testing.T) {
	t.Helper()
	for _, path := range []string{"/tenant", "//tenant", "/login"} {
		status, _, body := c.get(t, path, "x-tenant: new")
		if status != http.StatusServiceUnavailable || strings.TrimSpace(body) != `{"detail":"rate limiter unavailable"}` {
			t.Errorf("%s at %s: got %d %q", path, c.to.name, status, body)
		}
	}
}
