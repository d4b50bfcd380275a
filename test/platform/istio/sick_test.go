//go:build controlplane

package istio_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const sickPolicies = `domain: mesh
policies:
- {endpoint_id: closed, match: {path: /closed}, sliding_window: {limit: 1000, window: 1h}, fail_mode: fail_closed}
- {endpoint_id: one, match: {path: /one}, running: {limit: 1, for_at_most: 1h}, fail_mode: fail_open}
`

// sickReplica takes Redis from one replica and then from both, and at last kills a replica.
func sickReplica(t *testing.T, serviceSidecars bool) {
	s := setup{
		policies: sickPolicies, flags: "--proxies both", mode: "PERMISSIVE", serviceSidecars: serviceSidecars,
		enforcing: []pod{gateway, shop},
	}
	if serviceSidecars {
		s.flags += " --service-mtls"
	}
	m := start(t, s)
	cutOffRedis := func(t *testing.T, p pod) {
		const rule = " OUTPUT -p tcp --dport 6379 -j REJECT --reject-with tcp-reset"
		kit.Output(t, "nsenter", p.enter(strings.Fields("iptables -A"+rule)...)...)
		t.Cleanup(func() { kit.Output(t, "nsenter", p.enter(strings.Fields("iptables -D"+rule)...)...) })
	}
	awaitDegraded := func(t *testing.T, n int) {
		for _, p := range m.enforcing {
			kit.AwaitPage(t, p.ip+":15000", "/stats?filter=generated.membership", fmt.Sprint("membership_degraded: ", n))
		}
	}
	remaining := 1000
	wantCountedOnce := func(t *testing.T) {
		for i := range 10 {
			remaining--
			caller{to: m.enforcing[i%2]}.expectRemaining(t, fmt.Sprintf("[%d]", remaining), "/closed")
		}
	}
	t.Run("OneWithoutRedis", func(t *testing.T) {
		cutOffRedis(t, replicas[0])
		awaitDegraded(t, 1)
		wantCountedOnce(t)
	})
	t.Run("EndsReturnWithoutRedis", func(t *testing.T) {
		cutOffRedis(t, replicas[0])
		cutOffRedis(t, replicas[1])
		awaitDegraded(t, 2)
		for i := range 40 {
			p := m.enforcing[i%2]
			caller{to: p}.expect(t, "200", "/one")
			gateway.awaitIdle(t)
			shop.awaitIdle(t)
		}
	})
	t.Run("OneKilled", func(t *testing.T) {
		m.awaitHealthy(t, 2)
		kit.Check(t, m.services[0].Kill())
		if serviceSidecars { // The sidecar still accepts calls, so only the health checks help.
			m.awaitHealthy(t, 1)
		} else { // Until Envoy has seen its connections close, a call on one of them is in flight, and is not repeated.
			for _, p := range m.enforcing {
				kit.AwaitPage(t, p.ip+":15000", "/clusters", "ratelimit.generated::"+replicas[0].ip+":8081::cx_active::0")
			}
		}
		wantCountedOnce(t)
	})
}
