package preflight_test

import (
	"net"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/preflight"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// roundRobin returns an address that passes each connection to the next node, beginning with the first.
func roundRobin(t *testing.T, nodes []*lab.Node, first int) string {
	var dials atomic.Int64
	return labtest.NewBalancer(t, func() string { return nodes[(first+int(dials.Add(1))-1)%len(nodes)].Addr() })
}

// wantSameBehindABalancer compares the report for direct with those for a URL around the address of a load balancer.
func wantSameBehindABalancer(t *testing.T, direct preflight.Config, nodes []*lab.Node, scheme, path string) {
	for _, admin := range []redisconn.Access{direct.Admin, {}} {
		direct.Admin = admin
		want := statuses(run(t, direct))
		for first := range nodes {
			balanced := direct
			balanced.URL = scheme + roundRobin(t, nodes, first) + path
			got := run(t, balanced)
			if diff := cmp.Diff(want, statuses(got)); diff != "" {
				t.Errorf("beginning with %s (-direct +balanced):\n%s%s", nodes[first].Name(), diff, printed(t, got))
			}
		}
	}
}

func TestRun_JudgesAClusterBehindOneAddress(t *testing.T) {
	t.Parallel()
	set := labtest.NewCluster(t, lab.Config{Secrets: lab.NewSecrets(), NodeTimeout: testTimeout, RedisLines: []string{noSlowLog}})
	cfg := patient(set.URL())
	cfg.Data, cfg.Admin = access(set.ServiceLogin()), access(set.OperatorLogin())
	wantSameBehindABalancer(t, cfg, set.Nodes(), "cluster://", "")
}

func TestRun_JudgesSentinelsOrTheirMasterBehindOneAddress(t *testing.T) {
	t.Parallel()
	set := labtest.NewSentinel(t, lab.Config{Secrets: lab.NewSecrets(), DownAfter: testTimeout, RedisLines: []string{noSlowLog}})
	cfg := patient(set.URL())
	cfg.Data, cfg.Sentinels, cfg.Admin = access(set.ServiceLogin()), access(set.SentinelLogin()), access(set.OperatorLogin())
	wantSameBehindABalancer(t, cfg, set.Sentinels(), "sentinel://", "/mymaster")
	cfg.URL = "redis://" + set.Node("redis-0").Addr()
	wantSameBehindABalancer(t, cfg, set.Data(), "redis://", "")
}

// Each connection to such a name can reach another Sentinel, so only a Sentinel's own address tells which one is open.
func TestRun_AsksASentinelBehindANameAtItsOwnAddress(t *testing.T) {
	before := net.DefaultResolver
	net.DefaultResolver = labtest.Names(0, "127.0.0.9", "127.0.0.1")
	t.Cleanup(func() { net.DefaultResolver = before })
	set := labtest.NewSentinel(t, lab.Config{Secrets: lab.NewSecrets(), DownAfter: testTimeout})
	open := set.Sentinels()[0]
	kit.Check(t, open.Client().Do(t.Context(), "acl", "setuser", "default", "on", "nopass").Err())
	cfg := patient("sentinel://sentinels.test.:" + kit.Port(open.Addr()) + "/mymaster")
	cfg.Data, cfg.Sentinels = access(set.ServiceLogin()), access(set.SentinelLogin())
	got := printed(t, run(t, cfg))
	if !regexp.MustCompile(`WARN +default-user .*`+open.Addr()).MatchString(got) || !strings.Contains(got, "2 of 3 Sentinels") {
		t.Error(got)
	}
}
