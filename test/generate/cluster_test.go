package generate_test

import (
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const clusterStats = "cluster.ratelimit_generated."

// proxyFor runs an Envoy whose generated cluster has these addresses.
func proxyFor(t *testing.T, policies string, replicas ...string) (c client, admin string) {
	t.Helper()
	return setup{}.proxyFor(t, policies, replicas...)
}

func (o setup) proxyFor(t *testing.T, policies string, replicas ...string) (c client, admin string) {
	t.Helper()
	at := kit.Addresses(t, 2)
	base := kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(backend)))
	config := kit.Generate(t, kit.Binary(t), policies, replicas[0], base, o.flags...)
	if o.edit != nil {
		config = o.edit.Replace(config)
	}
	first := kit.Port(replicas[0])
	endpoint := regexp.MustCompile(`(?m)^.*- endpoint: .*port_value: ` + first + `\b.*\n`)
	kit.Envoy(t, at[0], endpoint.ReplaceAllStringFunc(config, func(line string) (lines string) {
		for _, replica := range replicas {
			lines += strings.Replace(line, first, kit.Port(replica), 1)
		}
		return lines
	}))
	return client{t: t, addr: at[1]}, at[0]
}

// sharedAddress is like a ClusterIP. It passes each new connection to the target.
func sharedAddress(t *testing.T, first *lab.Service) (address string, target *atomic.Pointer[lab.Service]) {
	target = new(atomic.Pointer[lab.Service])
	target.Store(first)
	balancer := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { balancer.Close() })
	go func() {
		for from, err := balancer.Accept(); err == nil; from, err = balancer.Accept() {
			if to, err := net.Dial("tcp", target.Load().GRPC); err == nil {
				go func() { _, _ = io.Copy(to, from); to.Close() }()
				go func() { _, _ = io.Copy(from, to); from.Close() }()
			}
		}
	}()
	return balancer.Addr().String(), target
}

func TestCluster_ReplicaThatDrainsBehindOneAddressCausesNo503(t *testing.T) {
	policies, redis := kit.TempFile(t, "policies.yaml", file("endpoint_id: all, match: {}, "+daily(100_000))), kit.Redis(t)
	first := kit.Service(t, kit.Address(t), policies, redis, "--drain-delay", "1h")
	second := kit.Service(t, kit.Address(t), policies, redis)
	address, target := sharedAddress(t, first)
	c, admin := proxyFor(t, policies, address)
	c.want("200 99999", "/")

	target.Store(second)
	kit.Check(t, first.Signal(syscall.SIGTERM))
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_degraded: 1")
	c.want("200 99998, 200 99997", "/")

	kit.Check(t, first.Kill())
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 1")
	c.want("200 99996", "/")
	kit.AwaitPage(t, admin, "/stats/prometheus", `envoy_cluster_membership_healthy{envoy_cluster_name="ratelimit_generated"} 1`)
}

// The health check is that of 0.6.0, which a replica without Redis fails at the end of its drain.
func TestCluster_ReplicaThatDrainsWithoutRedisLeavesASharedAddressInUse(t *testing.T) {
	t.Parallel()
	policies, redis := kit.TempFile(t, "policies.yaml", file(everyRequest+daily(0)+failOpen)), kit.Redis(t)
	first := kit.Service(t, kit.Address(t), policies, redis, "--drain-delay", "3s")
	second := kit.Service(t, kit.Address(t), policies, redis)
	address, target := sharedAddress(t, first)
	old := setup{edit: strings.NewReplacer("accept-degraded, value: ", `accept-degraded, value: "true"} #`)}
	c, admin := old.proxyFor(t, policies, address)
	redis.Kill()
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_degraded: 1")

	target.Store(second)
	kit.Check(t, first.Signal(syscall.SIGTERM))
	labtest.Eventually(t, "the end of the drain", func() bool {
		c.want("429", "/")
		return first.Exited() != nil
	})
	if n := kit.Stat(t, admin, clusterStats+"upstream_cx_none_healthy"); n > 0 {
		t.Errorf("%d calls have found no replica", n)
	}
}

// notServing answers like a replica that is starting, or one of an earlier release that drains. It fails every call.
func notServing(t *testing.T) (address string) {
	status, server := health.NewServer(), grpc.NewServer()
	status.Shutdown()
	grpc_health_v1.RegisterHealthServer(server, status)
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func TestCluster_CallsOnlyTheHealthyReplicaIfThereIsOne(t *testing.T) {
	policies, redis := kit.TempFile(t, "policies.yaml", file("endpoint_id: all, match: {}, "+daily(100_000))), kit.Redis(t)
	healthy := kit.Service(t, kit.Address(t), policies, redis)
	draining := kit.Service(t, kit.Address(t), policies, redis, "--drain-delay", "1h")
	c, admin := proxyFor(t, policies, healthy.GRPC, draining.GRPC, notServing(t))
	kit.Check(t, draining.Signal(syscall.SIGTERM))
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_degraded: 1")
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 1")
	for range 50 {
		if r := c.send("/"); r.status != http.StatusOK {
			t.Fatalf("got %v", r)
		}
	}
	if want := healthy.GRPC + "::rq_total::50\n"; !strings.Contains(kit.Page(t, admin, "/clusters"), want) {
		t.Errorf("the healthy replica has not got all calls:\n%s", kit.Page(t, admin, "/clusters"))
	}
	kit.Check(t, draining.Kill())
}

func TestCluster_ReturnsTheEndToItsReplicaWhileRedisIsDown(t *testing.T) {
	t.Parallel()
	policies, redis := kit.TempFile(t, "policies.yaml", file(
		"endpoint_id: one, match: {path: /one}, running: {limit: 1, for_at_most: 1h}"+failOpen,
		"endpoint_id: used, match: {path: /used}, cost: {response_header: x-used}, "+daily(1000)+failOpen,
	)), kit.Redis(t)
	var replicas []*lab.Service
	for range 3 {
		replicas = append(replicas, kit.Service(t, kit.Address(t), policies, redis))
	}
	c, admin := proxyFor(t, policies, replicas[0].GRPC, replicas[1].GRPC, replicas[2].GRPC)
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 3")
	dump := kit.TempFile(t, "dump.json", kit.Page(t, admin, "/config_dump"))
	kit.Output(t, kit.Binary(t), "lint", "--strict", "--policies", policies, dump)
	redis.Kill()
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_degraded: 3")
	awaitCalls := func(n int) {
		labtest.Eventually(t, "the answers", func() bool { return kit.Stat(t, admin, clusterStats+"upstream_rq_200") == n })
	}
	for i := range 60 {
		if c.want("200", "/one").Close(); t.Failed() {
			return
		}
		awaitCalls(2 * (i + 1))
	}

	// The end of a request whose replica has died goes to another one.
	running := c.want("200", "/used", "x-hold: yes", "x-used: 7")
	awaitCalls(121)
	i := slices.IndexFunc(replicas, func(s *lab.Service) bool {
		return kit.Metrics(t, s.Admin).Sum("ratelimit_decisions_total", `endpoint_id="used"`) > 0
	})
	kit.Check(t, replicas[i].Kill())
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_degraded: 2")
	running.Close()
	labtest.Eventually(t, "the report at another replica", func() bool {
		return slices.ContainsFunc(slices.Delete(slices.Clone(replicas), i, i+1), func(s *lab.Service) bool {
			return kit.Metrics(t, s.Admin).Sum("ratelimit_policy_ends_total", `usage="reported"`) > 0
		})
	})
}
