package manifest

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestCompare_NoEditOfPricesMakesAProxyStale(t *testing.T) {
	const (
		sum, other = `response_metadata: {"l:a": 3, "l:b": 15}`, `response_metadata: {"l:a": 0, "l:b": 1}`
		entry      = `, prices: [{when: {m: a}, response_metadata: {"l:a": 1}, estimate: 7}]`
		another    = `, prices: [{when: {m: b}, estimate: 8}]`
		included   = `, included: {"l:a": "l:b"}`
		final      = `, final: "l:done"`
	)
	priced := func(cost string) *policy.Set {
		set, err := policy.Parse("p.yaml", []byte("{domain: mesh, policies: [{endpoint_id: a, per: {m: {header: m}}, "+
			"fixed_window: {limit: 100, window: 1h}, fail_mode: fail_open, cost: {"+cost+"}}]}"))
		if err != nil {
			t.Fatal(err)
		}
		return set
	}
	for _, c := range []struct {
		before, after         string
		isStale, hasOtherHash bool
	}{
		{before: sum + entry, after: other + another + included},
		{before: sum + included, after: other + entry},
		{before: sum + final, after: other + final + entry + included},
		{before: sum, after: sum + entry + included, hasOtherHash: true},
		{before: sum, after: sum + final, isStale: true, hasOtherHash: true},
		{before: sum + entry, after: sum + entry + ", estimate: 2", isStale: true, hasOtherHash: true},
	} {
		before, after, now := priced(c.before), priced(c.after).Domain("mesh"), time.Now()
		m, selecting := New(before.Domain("mesh"), now), sidecar(before)
		hasOtherHash := m.String() != New(after, now).String()
		m.Attributes, m.Late = selecting.Attributes, selecting.Late
		r := m.Compare(after, now)
		if isStale := r.Gaps != nil || r.HasOldOutageRules; isStale != c.isStale || hasOtherHash != c.hasOtherHash {
			t.Errorf("%+v: got %+v, and another hash is %v", c, r, hasOtherHash)
		}
	}
}
