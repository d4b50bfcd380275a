//go:build slow

package quotas_test

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// refusesAtFirst keeps requests from passing before the first answer, so that counts are exact on any machine.
var refusesAtFirst = []string{`( +)reporting_interval: 5s`, "$0\n${1}no_assignment_behavior: {fallback_rate_limit: {blanket_rule: DENY_ALL}}"}

func TestLeases_ShareOneBucketInRedis(t *testing.T) {
	t.Parallel()
	policies, filter := example(t, append(refusesAtFirst, theLimit, "sliding_window: {limit: 60, window: 1d}", "fail_open", "fail_closed")...)
	redis := kit.Redis(t)
	replicas := []*lab.Service{serve(t, policies, redis), serve(t, policies, redis)}
	one, two := startEnvoy(t, filter, replicas[0].GRPC), startEnvoy(t, filter, replicas[1].GRPC)
	one.send("not \xff UTF-8", 1) // It is in every report from now on.
	admitted := 0
	labtest.Eventually(t, "the quota to be used up", func() bool {
		admitted += one.send("globex", 2) + two.send("globex", 2)
		return admitted >= 60
	})
	labtest.Eventually(t, "both Envoys to have reported that", func() bool {
		admitted += one.send("globex", 2) + two.send("globex", 2)
		return stats(t, replicas[0]).Assigned[0].Tokens+stats(t, replicas[1]).Assigned[0].Tokens == 0
	})
	if admitted != 60 {
		t.Errorf("%d requests were admitted, want 60", admitted)
	}
	program := kit.Binary(t)
	out, err := exec.CommandContext(t.Context(), program, "bucket", "--policies", kit.TempFile(t, "policies.yaml", policies), "--redis", redis.URL(),
		"--domain", "mesh", "endpoint_id=search", "tenant=globex").CombinedOutput()
	if !strings.Contains(string(out), " 0 of 60 ") {
		t.Errorf("ratelimit bucket: %v\n%s", err, out)
	}
	seen := kit.Page(t, replicas[0].Admin, "/") + kit.Page(t, replicas[0].Admin, "/metrics") + kit.Page(t, replicas[0].Admin, "/state")
	kit.Check(t, replicas[0].Stop()) // This writes the rest of the log.
	seen += replicas[0].Log()
	for text, want := range map[string]bool{
		"Rate Limit Quota Service (RLQS)": true, "RLQS assignment failed": true, "globex": false,
		`ratelimit_quota_requests_total{domain="mesh",endpoint_id="search",reason="ALLOWED",result="admitted"}`: true,
	} {
		if strings.Contains(seen, text) != want {
			t.Errorf("pages and log have %q: %t, want %t", text, !want, want)
		}
	}
}

func TestShares_AreDividedAmongReplicasAndOutliveThem(t *testing.T) {
	t.Parallel()
	const rate = 10
	policies, filter := example(t, append(refusesAtFirst, theLimit, "token_bucket: {rate: 10/s}")...)
	redis := kit.Redis(t)
	replicas := []*lab.Service{serve(t, policies, redis), serve(t, policies, redis)}
	busy, idle := startEnvoy(t, filter, replicas[0].GRPC), startEnvoy(t, filter, replicas[1].GRPC)
	idle.send("globex", 1)
	labtest.Eventually(t, "the busy Envoy to have nearly all of the rate", func() bool {
		busy.send("globex", 5)
		all := append(stats(t, replicas[0]).Assigned, stats(t, replicas[1]).Assigned...)
		return len(all) == 2 && all[0].Rate > 0.9*rate && all[1].Rate > 0 && all[0].Rate+all[1].Rate < 1.01*rate
	})
	for _, r := range replicas {
		if err := r.Stop(); err != nil || strings.Contains(r.Log(), "cut off") {
			t.Fatalf("the stream delays the stop: %v", err)
		}
	}
	admitted, start := 0, time.Now()
	labtest.Eventually(t, "requests to be admitted without the service", func() bool {
		admitted += busy.send("globex", 5) + idle.send("globex", 5)
		return admitted > 6*rate
	})
	if most := 2*rate + 1.1*rate*time.Since(start).Seconds(); float64(admitted) > most {
		t.Errorf("%d requests were admitted, want %.0f at most", admitted, most)
	}
}
