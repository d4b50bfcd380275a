package preflight_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const (
	byHash = "lb_policy: MAGLEV"
	bySlot = `lb_policy: CLUSTER_PROVIDED, cluster_type: {name: envoy.clusters.redis,
    typed_config: {"@type": type.googleapis.com/envoy.extensions.clusters.redis.v3.RedisClusterConfig}}`
)

// redisProxy starts Envoy's redis_proxy in front of some servers, and returns its URL.
func redisProxy(t *testing.T, balancer string, servers ...string) string {
	admin, address, endpoints := kit.Address(t), kit.Address(t), ""
	for _, server := range servers {
		endpoints += fmt.Sprintf("{endpoint: {address: {socket_address: %s}}},", kit.SocketAddress(server))
	}
	kit.Envoy(t, admin, fmt.Sprintf(`admin: {address: {socket_address: %s}}
static_resources:
  listeners:
  - address: {socket_address: %s}
    filter_chains:
    - filters:
      - name: redis
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.redis_proxy.v3.RedisProxy
          stat_prefix: redis
          settings: {op_timeout: 60s, enable_hashtagging: true}
          prefix_routes: {catch_all_route: {cluster: redis}}
  clusters:
  - {name: redis, %s, load_assignment: {cluster_name: redis, endpoints: [{lb_endpoints: [%s]}]}}`,
		kit.SocketAddress(admin), kit.SocketAddress(address), balancer, endpoints))
	return "redis://" + address
}

func TestRun_FailsOnlyAProxyThatDividesTheKeysSilently(t *testing.T) {
	if testing.Short() {
		t.Skip("needs Envoy")
	}
	t.Parallel()
	servers := []*labtest.Server{kit.Redis(t), kit.Redis(t), kit.Redis(t)}
	sharding := redisProxy(t, byHash, servers[0].Addr(), servers[1].Addr(), servers[2].Addr())
	for _, when := range []string{"before all servers have the script", "afterwards"} {
		got := run(t, patient(sharding))
		if statuses(got)["setup"] != report.Fail || !strings.Contains(printed(t, got), "sharding proxy") {
			t.Errorf("%s:\n%s", when, printed(t, got))
		}
		for _, s := range servers {
			kit.Check(t, s.Client().ScriptLoad(t.Context(), scripts.Decide()).Err())
			for _, key := range s.Client().Keys(t.Context(), "*").Val() {
				if !strings.HasPrefix(key, "rl:preflight:") || s.Client().PTTL(t.Context(), key).Val() == -1 {
					t.Errorf("the key %s is not one of preflight, or does not expire", key)
				}
			}
		}
	}

	cluster := labtest.NewCluster(t, lab.Config{})
	for name, url := range map[string]string{
		"one server": redisProxy(t, byHash, servers[0].Addr()), "a Cluster": redisProxy(t, bySlot, cluster.Nodes()[0].Addr()),
	} {
		if got := run(t, patient(url)); got.Worst == report.Fail {
			t.Errorf("a proxy in front of %s:\n%s", name, printed(t, got))
		}
	}
}

// A full Redis under load evicts the keys that expire first, which are those of preflight.
func TestRun_DoesNotTakeEvictionForSharding(t *testing.T) {
	t.Parallel()
	keepsNothing := labtest.NewFake(t, labtest.Healthy(func(args []string) string {
		if args[0] != "evalsha" {
			return "-ERR unknown command\r\n"
		}
		keys, _ := strconv.Atoi(args[2])
		_, hasRoom, _ := strings.Cut(strings.TrimSuffix(labtest.Decided(1, 0, 0), "\r\n"), "\r\n")
		return fmt.Sprintf("$%d\r\n%s\r\n", keys*len(hasRoom), strings.Repeat(hasRoom, keys))
	}))
	if got := printed(t, run(t, patient(keepsNothing.URL()))); !strings.Contains(got, "one master has all keys") {
		t.Error(got)
	}
}
