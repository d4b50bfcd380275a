package problems

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/redis/cluster"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

// withFullBucket is a healthy replica at which one tenant has filled its slots a minute ago, and is denied since.
func withFullBucket(othersAreServed bool) *Snapshot {
	now := time.Now()
	trend := summary.Trend{Requests: []int64{20, 20, 20, 20}, Denied: []int64{20, 20, 20, 20}}
	if othersAreServed {
		trend.Requests = []int64{90, 90, 90, 90}
	}
	return &Snapshot{
		Now: now, Started: now.Add(-time.Hour), KeyPrefix: "eu:", Servers: make([]cluster.ShardStats, 1),
		Callers: Callers{LastCheck: now},
		Proxies: proxies.Status{Generated: map[string]bool{"shop": true}, Left: map[string]time.Time{}},
		Traffic: Traffic{ByPolicy: map[summary.Query]summary.Trend{{Domain: "shop", Policy: "slow"}: trend}},
		Denials: []telemetry.DenialCount{{Domain: "shop", EndpointID: "slow", For: denial.ConcurrencyLimit, Last: now}},
		FullBuckets: []telemetry.FullBucket{{
			Domain: "shop", EndpointID: "slow", Key: "rl:v1:{c0moEZm}:slow:1:running",
			OldestSlot: now.Add(-time.Minute), FirstDenial: now.Add(-stuckAfter), LastDenial: now,
		}},
	}
}

func TestStuckSlots_AreAmberOnlyIfAReleaseMayBeLost(t *testing.T) {
	const amber, notice, nothing = summary.Warning, summary.Notice, summary.Severity("")
	ago := func(seconds time.Duration) time.Time { return time.Now().Add(-seconds * time.Second) }
	proxyLeaves := func(s *Snapshot) { s.Proxies.Left["shop"] = ago(40) }
	for name, c := range map[string]struct {
		change              func(*Snapshot)
		alone, besideOthers summary.Severity
	}{
		"long requests":          {func(*Snapshot) {}, notice, nothing},
		"a proxy has left":       {proxyLeaves, amber, amber},
		"before the slot":        {func(s *Snapshot) { s.Proxies.Left["shop"] = ago(90) }, notice, nothing},
		"of another domain":      {func(s *Snapshot) { s.Proxies.Left["mesh"] = ago(40) }, notice, nothing},
		"denied only briefly":    {func(s *Snapshot) { proxyLeaves(s); s.FullBuckets[0].FirstDenial = ago(20) }, amber, nothing},
		"a new replica":          {func(s *Snapshot) { s.Started = ago(40) }, amber, nothing},
		"an outage has ended":    {func(s *Snapshot) { s.Servers[0].Breaker.Since = ago(40) }, amber, nothing},
		"an earlier outage":      {func(s *Snapshot) { s.Servers[0].Breaker.Since = ago(90) }, notice, nothing},
		"no generated proxy":     {func(s *Snapshot) { s.Proxies.Generated = nil }, amber, nothing},
		"no health checks":       {func(s *Snapshot) { s.Callers = Callers{} }, amber, nothing},
		"the bucket is not kept": {func(s *Snapshot) { s.FullBuckets = nil }, amber, nothing},
	} {
		for othersAreServed, want := range map[bool]summary.Severity{false: c.alone, true: c.besideOthers} {
			s, f, got := withFullBucket(othersAreServed), findings{}, nothing
			c.change(s)
			isNamed := f.addStuckSlots(s)
			all := slices.Concat(f.problems, f.notices)
			if len(all) == 1 && strings.HasPrefix(all[0].Details[0], "slow in shop") {
				got = all[0].Severity
			}
			if got != want || len(all) != len(isNamed) {
				t.Errorf("%s, others are served: %v: got %+v, want %q", name, othersAreServed, all, want)
			}
		}
	}
}

func TestStuckSlots_NameTheBucketAndTheCommand(t *testing.T) {
	const bucket = "slow in shop, bucket c0moEZm: a slot was taken before a proxy left"
	for want, memory := range map[string]*memstore.Stats{
		bucket + `. To free its slots: redis-cli -c -u "$REDIS_URL" DEL 'eu:rl:v1:{c0moEZm}:slow:1:running'`: nil,

		bucket: {},
	} {
		s, f := withFullBucket(true), findings{}
		s.Proxies.Left["shop"], s.Memory = s.Now, memory
		f.addStuckSlots(s)
		if len(f.problems) != 1 || !slices.Equal(f.problems[0].Details, []string{want}) {
			t.Errorf("got %+v, want %s", f.problems, want)
		}
	}
}
