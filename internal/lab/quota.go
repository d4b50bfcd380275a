package lab

import (
	"math"
	"time"

	rlqsv3 "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
)

// QuotaBucket simulates a bucket of Envoy's rate_limit_quota filter. The zero value has no assignment, and allows all
// requests. test/quotas compares it with a real Envoy.
type QuotaBucket struct {
	config    *typev3.TokenBucket // nil under a blanket rule
	level     float64
	at, until time.Time
}

func (b *QuotaBucket) advance(now time.Time) {
	rate := float64(b.config.GetTokensPerFill().GetValue()) / float64(max(1, b.config.GetFillInterval().GetSeconds()))
	b.level, b.at = min(float64(b.config.GetMaxTokens()), b.level+rate*now.Sub(b.at).Seconds()), now
}

// Assign applies an assignment. A token bucket that replaces a different one is as full as that was, rounded down to
// whole tokens. A change of the fill interval alone is ignored.
func (b *QuotaBucket) Assign(a *rlqsv3.RateLimitQuotaResponse_BucketAction_QuotaAssignmentAction, now time.Time) {
	b.advance(now)
	old, next := b.config, a.GetRateLimitStrategy().GetTokenBucket()
	switch size := float64(next.GetMaxTokens()); {
	case old == nil || !now.Before(b.until):
		b.config, b.level = next, size
	case old.GetMaxTokens() != next.GetMaxTokens(),
		old.GetTokensPerFill().GetValue() != next.GetTokensPerFill().GetValue():
		b.config, b.level = next, math.Floor(size*(b.level/float64(old.GetMaxTokens())))
	}
	b.until = now.Add(a.GetAssignmentTimeToLive().AsDuration())
	if next == nil && a.GetRateLimitStrategy().GetBlanketRule() == typev3.RateLimitStrategy_ALLOW_ALL {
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
