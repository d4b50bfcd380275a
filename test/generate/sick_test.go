package generate_test

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const degradedChecks = "ratelimit_degraded_health_checks_total"

// rareChecks keeps Envoy in the time before its next health check.
var rareChecks = setup{edit: strings.NewReplacer(" interval: 1s", " interval: 3600s", "traffic_interval: 1s", "traffic_interval: 3600s")}

// threeReplicas returns a policy file that fails closed, and its replicas. The last one has a Redis of its own.
func threeReplicas(t *testing.T) (policies string, replicas []*lab.Service, lastRedis *labtest.Server) {
	policies = kit.TempFile(t, "policies.yaml", file(everyRequest+daily(1000)))
	shared, lastRedis := kit.Redis(t), kit.Redis(t)
	for _, redis := range []*labtest.Server{shared, shared, lastRedis} {
		replicas = append(replicas, kit.Service(t, kit.Address(t), policies, redis))
	}
	awaitConnections(t, replicas)
	return policies, replicas, lastRedis
}

func awaitConnections(t *testing.T, replicas []*lab.Service) {
	for _, s := range replicas {
		labtest.Eventually(t, "a connection", func() bool { return !strings.Contains(kit.Page(t, s.Admin, "/state"), `"connections_ready": 0`) })
	}
}

// wantCountedOnce sends the first requests of the policy of threeReplicas.
func wantCountedOnce(c client) {
	c.t.Helper()
	for i := range 30 {
		c.want(fmt.Sprint("200 ", 999-i), "/")
	}
}

func TestSickReplica_WithoutRedisGetsNoCallsUntilRedisIsBack(t *testing.T) {
	t.Parallel()
	policies, replicas, redis := threeReplicas(t)
	c, admin := proxyFor(t, policies, replicas[0].GRPC, replicas[1].GRPC, replicas[2].GRPC)
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 3")
	redis.Kill()
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_degraded: 1")
	wantCountedOnce(c)
	if kit.Metrics(t, replicas[2].Admin).Sum(degradedChecks, `why="no_redis"`) == 0 {
		t.Errorf("%s does not show the replica", degradedChecks)
	}
	redis.Restart()
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 3")
}

func TestSickReplica_ThatIsKilledFailsNoRequestBeforeItsHealthChecksFail(t *testing.T) {
	t.Parallel()
	policies, replicas, _ := threeReplicas(t)
	c, admin := rareChecks.proxyFor(t, policies, replicas[0].GRPC, replicas[1].GRPC, replicas[2].GRPC)
	kit.Check(t, replicas[2].Kill())
	wantCountedOnce(c)
	if kit.Stat(t, admin, clusterStats+"upstream_rq_retry") == 0 {
		t.Error("no call has met the killed replica")
	}
}

func TestSickReplica_WithoutRedisPassesOnTheReleaseOfASlot(t *testing.T) {
	t.Parallel()
	const users = 40
	policies, redis := kit.TempFile(t, "policies.yaml", file(everyRequest+"per: {user: {header: x-user}}, running: {limit: 1, for_at_most: 12h}"+failOpen)), kit.Redis(t)
	path := labtest.NewProxy(t, "tcp", redis.Addr())
	replicas := []*lab.Service{
		kit.Service(t, kit.Address(t), policies, redis), kit.Service(t, kit.Address(t), policies, redis),
		kit.Service(t, kit.Address(t), policies, redis, "--redis", "redis://"+path.Addr()),
	}
	awaitConnections(t, replicas)
	c, admin := rareChecks.proxyFor(t, policies, replicas[0].GRPC, replicas[1].GRPC, replicas[2].GRPC)
	var running []io.Closer
	for i := range users {
		running = append(running, c.want("200", "/", "x-hold: 1", fmt.Sprint("x-user: ", i)))
	}
	kit.Check(t, path.Close())
	for _, request := range running {
		request.Close()
	}
	labtest.Eventually(t, "the ends", func() bool { return kit.Stat(t, admin, clusterStats+"upstream_rq_200") == 2*users })
	healthy, _ := proxyFor(t, policies, replicas[0].GRPC)
	for i := range users {
		healthy.want("200", "/", fmt.Sprint("x-user: ", i))
	}
	if kit.Stat(t, admin, clusterStats+"upstream_rq_retry") == 0 {
		t.Error("no end has met the replica without Redis")
	}
}
