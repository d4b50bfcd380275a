//go:build controlplane

package istio_test

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// These are in testdata/ambient.yaml.
var (
	waypoint    = pod{"waypoint", "192.0.2.40", "shop", "default", "gateway.networking.k8s.io/gateway-name: waypoint"}
	ownWaypoint = pod{
		"own-waypoint", "192.0.2.41", "ratelimit", "default", "gateway.networking.k8s.io/gateway-name: own-waypoint",
	}
)

const (
	shopService, ownService = "192.0.2.120:8080", "192.0.2.130:8081"

	allWaypoints = "{group: gateway.networking.k8s.io, kind: GatewayClass, name: istio-waypoint}"
	// perTunnel would deny the second tunnel if a proxy took that for a request.
	perTunnel = "  - {endpoint_id: tunnel, match: {methods: [CONNECT]}, token_bucket: {rate: 1/h, burst: 1}, " +
		"fail_mode: fail_closed}\n"
)

// limitedChains are the filter chains of the application's waypoint that must call the service.
var limitedChains = []string{"main_internal direct-http", "main_internal inbound-vip|8080|http|shop.shop.svc.cluster.local"}

// The default flags, which include the waypoint of the service itself.
func everyWaypoint(t *testing.T) {
	m := startShop(t, setup{
		policies: perCaller + perTunnel, flags: "--proxies waypoints", isAmbient: true, hasWaypoints: true,
		mode: "PERMISSIVE", enforcing: []pod{waypoint},
	})
	cart := m.ambientPeer(t, "cart")
	t.Run("Placement", func(t *testing.T) {
		waypoint.expectChains(t, limitedChains...)
		ownWaypoint.expectChains(t)
	})
	t.Run("ServiceIsExempt", func(t *testing.T) {
		for _, destination := range []string{ownService, replicas[0].ip + ":8081"} {
			callService(t, caller{to: ownWaypoint, cert: cart.cert, destination: destination})
		}
		if got := ownWaypoint.calls(t); got != "0" {
			t.Errorf("the waypoint of the service has made %s calls, want 0", got)
		}
	})
	m.throughWaypoint(t, cart)
	m.edit(t, "/new", cart)
	m.outages(t, cart)
}

// The proxy is as old as it may be, and the service has sidecars that accept only mTLS.
func oneWaypoint(t *testing.T) {
	m := startShop(t, setup{
		flags:    "--proxies waypoints --waypoint shop/waypoint --istio-version 1.28 --service-mtls",
		policies: perCaller + perTunnel, isAmbient: true, hasWaypoints: true, isOldest: true,
		mode: "STRICT", serviceSidecars: true, enforcing: []pod{waypoint},
	})
	cart := m.ambientPeer(t, "cart")
	t.Run("Placement", func(t *testing.T) {
		waypoint.expectChains(t, limitedChains...)
		if strings.Contains(ownWaypoint.admin(t, "/config_dump"), "ratelimit.generated") {
			t.Error("another waypoint got the generated configuration")
		}
	})
	m.throughWaypoint(t, cart)
	kit.Check(t, m.redis.Kill())
	t.Run("RedisDown", func(t *testing.T) {
		cart.expectUnavailable(t)
		cart.expect(t, unlimited, "/other")
		allowed := 0
		for range 10 {
			if status, _, _ := cart.get(t, "/open"); status == http.StatusOK {
				allowed++
			}
		}
		if allowed < 1 || allowed > len(replicas) {
			t.Errorf("%d requests that fail open were allowed, want one for each replica that was called", allowed)
		}
	})
}

// A sidecar counts the requests inside the tunnels of its callers.
func sidecarWithTunnels(t *testing.T) {
	m := startShop(t, setup{
		policies: perCaller + perTunnel, flags: "--proxies sidecars", isAmbient: true, mode: "STRICT",
		enforcing: []pod{shop},
	})
	plain, tunneled := m.peer(t, "cart"), m.peer(t, "cart")
	tunneled.destination = shop.ip + ":8080"
	m.keys(t, tunneled)
	tunneled.expect(t, "200 200", "/caller")
	plain.expect(t, "200 200 429", "/caller")
	plain.expect(t, "429", "/address")
	m.outages(t, tunneled)
}

func (m *mesh) startWaypoints(t *testing.T) {
	t.Helper()
	for _, p := range []pod{shop, replicas[0]} {
		m.startZtunnel(t, p)
	}
	for _, p := range []pod{waypoint, ownWaypoint} {
		m.startProxy(t, p, "waypoint")
	}
}

// ambientPeer is another pod that calls the application's Service.
func (m *mesh) ambientPeer(t *testing.T, account string) caller {
	t.Helper()
	return caller{to: waypoint, cert: certificate(t, m.ca, "shop", account), destination: shopService}
}

// throughWaypoint checks what holds for a sidecar too, and that requests to a pod share the buckets.
func (m *mesh) throughWaypoint(t *testing.T, c caller) {
	t.Helper()
	m.keys(t, c)
	m.neighbours(t, c)
	t.Run("Identity", func(t *testing.T) {
		c.expect(t, limited, "/caller")
		c.expect(t, "429", "/caller", "x-ratelimit-own-identity: other")
		m.ambientPeer(t, "search").expect(t, limited, "/caller")
	})
	t.Run("ToAPod", func(t *testing.T) {
		toPod := c
		toPod.destination = shop.ip + ":8080"
		c.expect(t, "200 200", "/tenant", "x-tenant: shared")
		toPod.expect(t, "200 200 429", "/tenant", "x-tenant: shared")
		toPod.expect(t, "429", "/caller")
		toPod.expect(t, "429", "/address")
	})
}

// callService calls the service as another proxy would, more often than the policies for its host allow.
func callService(t *testing.T, c caller) {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///ratelimit", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return c.dial(ctx, "tcp", address)
		}))
	kit.Check(t, err)
	defer conn.Close()
	for range 3 {
		if _, err := healthv1.NewHealthClient(conn).Check(t.Context(), &healthv1.HealthCheckRequest{}); err != nil {
			t.Errorf("call to %s: %v", c.destination, err)
		}
	}
}

// expectChains checks that exactly these filter chains of the pod's Envoy call the service, once in each stage, and that
// only the internal listener has anything generated.
func (p pod) expectChains(t *testing.T, want ...string) {
	t.Helper()
	var dump struct {
		Configs []struct {
			State struct {
				Listener struct {
					Name   string
					Chains []json.RawMessage `json:"filter_chains"`
				}
			} `json:"active_state"`
		}
	}
	kit.Check(t, json.Unmarshal([]byte(p.admin(t, "/config_dump?resource=dynamic_listeners")), &dump))
	var listeners, got []string
	for _, c := range dump.Configs {
		l := c.State.Listener
		listeners = append(listeners, l.Name)
		for _, text := range l.Chains {
			var chain struct{ Name string }
			kit.Check(t, json.Unmarshal(text, &chain))
			if l.Name != "main_internal" && strings.Contains(string(text), "ratelimit.generated") {
				t.Errorf("the listener %s of %s has generated configuration", l.Name, p.name)
			}
			switch stages := strings.Count(string(text), "filters.http.ratelimit.v3.RateLimit"); stages {
			case 0:
			case 2:
				got = append(got, l.Name+" "+chain.Name)
			default:
				t.Errorf("%s of %s has %d ratelimit filters, want the early and the late one", chain.Name, p.name, stages)
			}
		}
	}
	if !slices.Contains(listeners, "connect_terminate") || !slices.Contains(listeners, "connect_originate") {
		t.Errorf("%s lacks a listener for tunnels: %q", p.name, listeners)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("in %s, the filter chains %q call the service, want %q", p.name, got, want)
	}
}
