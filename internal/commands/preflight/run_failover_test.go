package preflight_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/preflight"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// awaitResult runs until the worst status of a check is that of want, in a result that is about the same servers and
// contains the reason and the remedy of want.
func awaitResult(t *testing.T, cfg preflight.Config, want report.Result) {
	t.Helper()
	slices.Sort(want.Where)
	matches := func(r report.Result) bool {
		return r.Check == want.Check && r.Status == want.Status &&
			slices.Equal(slices.Sorted(slices.Values(r.Where)), want.Where) &&
			strings.Contains(r.Reason, want.Reason) && strings.Contains(r.Remedy, want.Remedy)
	}
	kit.Await(t, testTimeout, want.Reason, func(context.Context) error {
		got := run(t, cfg)
		if statuses(got)[want.Check] != want.Status || !slices.ContainsFunc(got.Results, matches) {
			return errors.New(printed(t, got))
		}
		return nil
	})
}

func addresses(nodes ...*lab.Node) []string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Addr())
	}
	return all
}

func TestRun_JudgesWhatEachSentinelSees(t *testing.T) {
	t.Parallel()
	set := labtest.NewSentinel(t, lab.Config{Secrets: lab.NewSecrets()})
	cfg := patient(set.URL())
	cfg.Data, cfg.Sentinels = access(set.ServiceLogin()), access(set.SentinelLogin())
	sentinels := set.Sentinels()
	for _, n := range sentinels { // No failover can begin with this quorum.
		send(t, n, words("sentinel set mymaster quorum 4"))
	}
	expect := func(status report.Status, reason string, at []*lab.Node) {
		t.Helper()
		awaitResult(t, cfg, report.Result{
			Check: "priorities", Status: status, Where: addresses(at...), Reason: reason, Remedy: "sentinel auth-pass",
		})
	}

	replicas, err := set.Replicas(t.Context())
	kit.Check(t, err)
	send(t, replicas[1], words("acl deluser sentinel"))
	expect(report.Warn, "only "+replicas[0].Addr()+" could be promoted", sentinels)

	for _, n := range sentinels[1:] {
		send(t, n, words("sentinel set mymaster auth-pass outdated"))
	}
	expect(report.Warn, "until another Sentinel is elected", sentinels[1:])
	expect(report.Warn, "reports the master as down", sentinels[1:])

	send(t, sentinels[0], words("sentinel set mymaster auth-pass outdated"))
	expect(report.Fail, "no replica could be promoted", sentinels)
}

func TestRun_WarnsOfCommandsThatSentinelsMiss(t *testing.T) {
	t.Parallel()
	set := labtest.NewSentinel(t, lab.Config{
		Secrets: lab.NewSecrets(), Replicas: 1, Sentinels: 1, DownAfter: testTimeout,
		RedisLines: []string{`rename-command CONFIG ""`, "rename-command SLAVEOF FOLLOW"},
	})
	cfg := patient(set.URL())
	cfg.Data, cfg.Sentinels = access(set.ServiceLogin()), access(set.SentinelLogin())
	want := report.Result{
		Check: "priorities", Status: report.Warn, Where: addresses(set.Data()...),
		Reason: "has no CONFIG", Remedy: "sentinel rename-command",
	}
	awaitResult(t, cfg, want)

	cfg.Admin, want.Reason = access(set.OperatorLogin()), "has no SLAVEOF"
	awaitResult(t, cfg, want)
}
