package manifest

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// failingOpen returns a domain whose policy "a" has these fields. More is the rest of the list of policies, and of the file.
func failingOpen(t *testing.T, fields, more string) *policy.Domain {
	t.Helper()
	set, err := policy.Parse("p.yaml", []byte("domain: d\npolicies:\n"+
		"- {endpoint_id: a, per: {k: {header: k}}, fail_mode: fail_open, "+fields+"}\n"+more))
	if err != nil {
		t.Fatal(err)
	}
	return set.Domain("d")
}

const (
	rateAndQuota = "limits: [{name: q, fixed_window: {limit: 500, window: 1mo}}, {name: r, token_bucket: {rate: 2/s}}]"
	largePlan    = "overrides: [{policy: a, when: {k: x}, limits: {r: 60/s}}, {policy: a, when: {k: y}, limits: {r: {burst: 90}}}]"
)

func TestOutageLimits_CoverTheHighestNumbers(t *testing.T) {
	for _, c := range []struct{ fields, more, want string }{
		{rateAndQuota, "", "{2 2 false}"},
		{rateAndQuota, largePlan, "{90 60 false}"},
		{rateAndQuota + ", fallback_rate_per_process: 7/s", largePlan, "{7 7 true}"},
		{"fixed_window: {limit: 10, window: 2s}", "", "{20 5 false}"},
		{"token_bucket: {rate: 10/s, burst: 1}, max_delay: 3s", "", "{31 10 false}"},
		{"sliding_window: {limit: 0, window: 2s}", "", "{0 0 false}"},
		{"sliding_window: {limit: 0, window: 2s}", "overrides: [{policy: a, when: {k: x}, limits: {a: 8}}]", "{8 4 false}"},
		{"running: {limit: 2, for_at_most: 1h}", "overrides: [{policy: a, when: {k: x}, limits: {running: 5}}]", "{500 500 true}"},
		{
			"token_bucket: {rate: 1/s}",
			"- {endpoint_id: b, descriptor: [{key: endpoint_id, value: a}, {key: k, value: x}], token_bucket: {rate: 9/s}, fail_mode: fail_open}",
			"{9 9 false}",
		},
		{
			"token_bucket: {rate: 1/s}, quota: true",
			"- {endpoint_id: b, per: {k: {header: k}}, quota: true, token_bucket: {rate: 9/s}, fail_mode: fail_open}", "{9 9 false}",
		},
	} {
		if got := fmt.Sprint(OutageLimits(failingOpen(t, c.fields, c.more), time.Now())[0].Ceiling); got != c.want {
			t.Errorf("%s\n%s\ngot %s, want %s", c.fields, c.more, got, c.want)
		}
	}
}

func TestCeiling_AllowsAllThatItsLimitDoes(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		size := 1 + r.Int64N(20)
		l := []limit.Limit{
			limit.NewFixedWindow(size, time.Second), limit.NewSlidingWindow(size, time.Second),
			limit.NewTokenBucket(size*limit.Micro, limit.Rate{Micro: 3 * limit.Micro, Period: limit.Micro}),
		}[seed%3]
		var s limit.State
		c, now := ceilingOf(l), int64(1<<50)
		for left := float64(c.Burst); now < 1<<50+20*limit.Micro; {
			pause := r.Int64N([]int64{10, 10_000, 1_500_000}[r.IntN(40)/19])
			now, left = now+pause, min(float64(c.Burst), left+c.PerSecond*float64(pause)/limit.Micro)
			var result limit.Result
			if s, result = l.Take(s, now, 1); result.Allowed {
				if left--; left < -1e-6 {
					t.Fatalf("seed %d: %v denies a request that %v allows", seed, c, l)
				}
			}
		}
	}
}

func TestCompare_AcceptsEditsBelowTheCeilings(t *testing.T) {
	m := New(failingOpen(t, rateAndQuota, largePlan), time.Now())
	m, err := Parse(m.String())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		fields, more string
		isStale      bool
	}{
		{rateAndQuota, largePlan, false},
		{rateAndQuota, "", false},
		{strings.Replace(rateAndQuota, "limit: 500", "limit: 5000", 1), largePlan, false},
		{"token_bucket: {rate: 60/s, burst: 90}", "", false},
		{"limits: [{token_bucket: {rate: 1000/s, burst: 1}}, {token_bucket: {rate: 50/s}}]", "", false},
		{"token_bucket: {rate: 61/s, burst: 90}", "", true},
		{rateAndQuota, strings.Replace(largePlan, "90", "91", 1), true},
		{"sliding_window: {limit: 0, window: 1s}", "", true},
		{rateAndQuota + ", cost: 2", largePlan, true},
		{rateAndQuota + ", fallback_rate_per_process: 1/s", largePlan, true},
	} {
		if got := m.Compare(failingOpen(t, c.fields, c.more), time.Now()).HasOldOutageRules; got != c.isStale {
			t.Errorf("%s\n%s\nis stale: %v", c.fields, c.more, got)
		}
	}
}

func TestCompare_FindsAHigherLimitAmongManyPolicies(t *testing.T) {
	var more string
	for i := range maxCeilings {
		more += fmt.Sprintf("- {endpoint_id: p%d, match: {}, token_bucket: {rate: 1/s}, fail_mode: fail_open}\n", i)
	}
	m := New(failingOpen(t, rateAndQuota, more), time.Now())
	if m.Compare(failingOpen(t, rateAndQuota, more), time.Now()).HasOldOutageRules ||
		!m.Compare(failingOpen(t, rateAndQuota, more+largePlan), time.Now()).HasOldOutageRules || m.Ceilings != nil {
		t.Errorf("the manifest is %+v", m)
	}
}

func TestExpiredOverride_RaisesNoCeilingAndMakesNoProxyStale(t *testing.T) {
	year := func(y int) time.Time { return time.Date(y, time.June, 1, 0, 0, 0, 0, time.UTC) }
	const overrides = `overrides:
- {policy: a, when: {k: x}, limits: {a: 900}, until: 2020-01-01T00:00:00Z}
- {policy: a, when: {k: y}, limits: {a: 70}, until: 2030-01-01T00:00:00Z}
- {policy: a, when: {k: z}, limits: {a: 50}, until: 2025-01-01T00:00:00Z}`
	var many string
	for i := range maxCeilings {
		many += fmt.Sprintf("- {endpoint_id: p%d, match: {}, token_bucket: {rate: 1/s}, fail_mode: fail_open}\n", i)
	}
	for _, others := range []string{"", many} {
		d := failingOpen(t, "sliding_window: {limit: 0, window: 1s}", others+overrides)
		for generated, want := range map[int]int64{2019: 900, 2020: 70, 2026: 70, 2030: 0} {
			if got := OutageLimits(d, year(generated))[0].Burst; got != want {
				t.Errorf("in %d, the burst is %d, want %d", generated, got, want)
			}
			m, _ := Parse(New(d, year(generated)).String())
			for now := generated; now < 2032; now++ {
				if m.Compare(d, year(now)).HasOldOutageRules {
					t.Errorf("a proxy of %d is stale in %d", generated, now)
				}
			}
		}
		if !New(d, year(2030)).Compare(failingOpen(t, "sliding_window: {limit: 5, window: 1s}", others), year(2030)).HasOldOutageRules {
			t.Error("a higher limit does not make the proxy stale")
		}
	}
}
