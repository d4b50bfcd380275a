//go:build timed

package generate_test

import (
	"syscall"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// A drain of nodes evicts a pod of the service, and the master of Redis as soon as that pod has gone.
func TestCluster_CallsNoDeletedPodWhenRedisFails(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "kubernetes.invalid")
	policies, redis := kit.TempFile(t, "policies.yaml", file(everyRequest+daily(0)+failOpen)), kit.Redis(t)
	deleted := kit.Service(t, kit.Address(t), policies, redis, "--drain-delay", "3s")
	staying := kit.Service(t, kit.Address(t), policies, redis)
	podAddress, _ := sharedAddress(t, deleted) // It is silent once its target has stopped.
	c, admin := proxyFor(t, policies, staying.GRPC, podAddress)
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 2")

	kit.Check(t, deleted.Signal(syscall.SIGTERM))
	labtest.Eventually(t, "the end of the drain", func() bool { return deleted.Exited() != nil })
	redis.Kill()
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 0")
	if n := kit.Stat(t, admin, clusterStats+"membership_degraded"); n != 1 {
		t.Fatalf("Envoy chooses among %d replicas, but only one is left", n)
	}
	for range 20 {
		c.want("429", "/")
	}
}
