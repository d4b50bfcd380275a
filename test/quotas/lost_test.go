//go:build slow

package quotas_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// behindOneAddress returns the address of two replicas, and a function that loses the node of the first. Its
// connections then stay open and silent, and new ones reach the second replica, as with a Service of Kubernetes.
func behindOneAddress(t *testing.T, first, second *lab.Service) (address string, lose func()) {
	var current atomic.Pointer[lab.Service]
	current.Store(first)
	return labtest.NewBalancer(t, func() string { return current.Load().GRPC }), func() {
		kit.Check(t, first.Freeze())
		current.Store(second)
	}
}

// Without connection_keepalive, Envoy stays with the lost replica for as long as the connection is open.
func TestLostReplica_IsLeftByTheClusterOfTheGuide(t *testing.T) {
	t.Parallel()
	policies, filter := example(t, theLimit, "sliding_window: {limit: 60, window: 1d}", "fail_open", "fail_closed")
	redis := kit.Redis(t)
	first, second := serve(t, policies, redis), serve(t, policies, redis)
	address, lose := behindOneAddress(t, first, second)
	cluster := strings.Replace(excerpt.QuotaCluster.Text(t), "port_value: 8081", "port_value: SERVICE", 1)
	e := startEnvoyWithCluster(t, filter, cluster, address)
	labtest.Eventually(t, "a tenant to have used up its first lease", func() bool { return e.send("steady", 1) == 0 })

	lose()
	lost := time.Now()
	labtest.Eventually(t, "a new tenant to be limited", func() bool { return e.send("new", 1) == 0 })
	labtest.Eventually(t, "the first tenant to get another lease", func() bool {
		return len(stats(t, second).Assigned) > 0 && e.send("steady", 1) == 1
	})
	t.Logf("Envoy has moved after %v", time.Since(lost))
}

func TestLostReplica_IsLeftByTheMinimalEnvoyForRLS(t *testing.T) {
	t.Parallel()
	examples := kit.Root(t) + "/envoy/examples/"
	policies, redis := kit.Read(t, examples+"minimal-policy.yaml"), kit.Redis(t)
	address, lose := behindOneAddress(t, serve(t, policies, redis), serve(t, policies, redis))
	admin, edge := kit.Address(t), kit.Address(t)
	backend := kit.Backend(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	kit.Envoy(t, admin, "admin: {address: {socket_address: "+kit.SocketAddress(admin)+"}}\n"+strings.NewReplacer(
		"port_value: 10000", "port_value: "+kit.Port(edge),
		"port_value: 8080", "port_value: "+kit.Port(backend),
		"port_value: 8081", "port_value: "+kit.Port(address),
	).Replace(kit.Read(t, examples+"minimal-envoy.yaml")))
	passes := func() bool { return kit.Client{URL: "http://" + edge}.Send(t, "/ocr").Status == http.StatusOK }
	labtest.Eventually(t, "a request to pass", passes)

	lose()
	lost := time.Now()
	labtest.Eventually(t, "a request to pass again", passes)
	t.Logf("Envoy has moved after %v", time.Since(lost))
}
