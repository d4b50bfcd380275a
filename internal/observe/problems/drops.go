package problems

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

const (
	// dropShownFor is when fewer allowed requests count as the new normal.
	dropShownFor = 15 * time.Minute
	// leastLost is the smallest drop that counts. One client at a request per second cannot cause it.
	leastLost = 40
	// A drop begins when a third of the allowed requests is lost. It ends at a sixth, because a smaller recovery may be
	// chance.
	beginsAtOneIn, endsAtOneIn = 3, 6
)

// Drops notices that denials replace the allowed requests of a policy. Its zero value is usable.
type Drops struct {
	mu    sync.Mutex
	found map[summary.Query]drop
}

// drop keeps the usual traffic of a policy, because the history soon has too little of it.
type drop struct {
	usual period
	began time.Time
}

// Update takes the traffic and the denials of a snapshot, and returns the policies that allow fewer requests.
func (d *Drops) Update(s *Snapshot) []summary.Query {
	return slices.DeleteFunc(s.denying(denial.ConcurrencyLimit, denial.RateLimit, denial.BlockFor, denial.MissingKey),
		func(q summary.Query) bool { return !d.allowsFewer(q, s.Traffic.ByPolicy[q], s.Traffic.Steps, s.Now) })
}

// allowsFewer judges the trend of a policy, from a history of so many steps.
func (d *Drops) allowsFewer(q summary.Query, t summary.Trend, steps int, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.found, func(_ summary.Query, old drop) bool { return now.Sub(old.began) > dropShownFor })
	found, isKnown := d.found[q]
	if !isKnown {
		found = drop{usualPeriod(t, steps), now}
	}
	last := periodOf(t, 0)
	lost := found.usual.allowed - last.allowed
	if endsAtOneIn*lost <= found.usual.allowed {
		delete(d.found, q)
	}
	isLarge := lost >= leastLost && beginsAtOneIn*lost > found.usual.allowed
	isMostlyDenied := 2*(last.denied-found.usual.denied) > lost
	if !isLarge || !isMostlyDenied {
		return false
	}
	if d.found == nil {
		d.found = map[summary.Query]drop{}
	}
	d.found[q] = found
	return true
}

// usualPeriod returns one of the weaker earlier periods with traffic, because some windows are used up again and again.
func usualPeriod(t summary.Trend, steps int) period {
	var earlier []period
	for back := 1; back < steps/recentSteps; back++ {
		if p := periodOf(t, back); p != (period{}) {
			earlier = append(earlier, p)
		}
	}
	if earlier == nil {
		return period{}
	}
	slices.SortFunc(earlier, func(a, b period) int { return cmp.Compare(a.allowed, b.allowed) })
	return earlier[len(earlier)/4] // the lower quartile
}

// period is the traffic of a policy in recentSteps. Requests that failed closed are neither allowed nor denied.
type period struct{ allowed, denied int64 }

// periodOf returns the last period for 0, the one before it for 1, and so on.
func periodOf(t summary.Trend, back int) period {
	sum := func(steps []int64) int64 {
		return summary.Sum(steps, (back+1)*recentSteps) - summary.Sum(steps, back*recentSteps)
	}
	return period{sum(t.Requests) - sum(t.Denied), sum(t.Denied) - sum(t.Failed)}
}
