package labtest

import (
	"math"
	"time"
)

// QuotaAssignment is an RLQS assignment. With a Size of 0 it is a blanket rule.
type QuotaAssignment struct {
	Size, PerFill uint32
	FillSeconds   int64
	AllowAll      bool
	TTL           time.Duration
}

// QuotaBucket simulates a bucket of Envoy's rate_limit_quota filter. The zero value has no assignment, and allows all
// requests. test/quotas compares it with a real Envoy.
type QuotaBucket struct {
	config    QuotaAssignment
	level     float64
	at, until time.Time
}

func (b *QuotaBucket) advance(now time.Time) {
	rate := float64(b.config.PerFill) / float64(max(1, b.config.FillSeconds))
	b.level, b.at = min(float64(b.config.Size), b.level+rate*now.Sub(b.at).Seconds()), now
}

// Assign applies an assignment. A token bucket that replaces a different one is as full as that was, rounded down to
// whole tokens. A change of the fill interval alone is ignored.
func (b *QuotaBucket) Assign(a QuotaAssignment, now time.Time) {
	b.advance(now)
	switch old := b.config; {
	case old.Size == 0 || !now.Before(b.until):
		b.config, b.level = a, float64(a.Size)
	case old.Size != a.Size || old.PerFill != a.PerFill:
		b.config, b.level = a, math.Floor(float64(a.Size)*(b.level/float64(old.Size)))
	}
	if b.until = now.Add(a.TTL); a.AllowAll {
		b.until = time.Time{}
	}
}

// Take returns how many of n requests are allowed.
func (b *QuotaBucket) Take(n int, now time.Time) int {
	if now.Before(b.until) {
		b.advance(now)
		n = min(n, int(b.level))
		b.level -= float64(n)
	}
	return n
}
