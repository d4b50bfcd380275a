package manifest

import (
	"cmp"
	"fmt"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// PlainRemedy is the remedy for a Gap of a proxy that sends the plain form. Generating again closes only some.
const PlainRemedy = "add what is missing to the proxy's request descriptor, for Contour with ratelimit generate. " +
	"If the proxy cannot send it, change the policy"

// OnlyLosesDelay is the one result of PlainGap with which the limit itself is enforced.
const OnlyLosesDelay = "Only max_delay is affected, and the rate holds"

// PlainGap completes the sentence "The proxy ..." if the one that has described r in the plain form cannot enforce a
// policy for the requests of a spec, and says what the service does instead. Otherwise both are empty.
func PlainGap(r *match.Request, s *match.Spec, p *policy.Policy) (why, result string) {
	for _, gap := range []struct {
		unsent match.Attribute
		result string
	}{
		{r.Unsent(s.Alternatives), "An alternative of match that needs this never holds"},
		{cmp.Or(evaluator.MissingCall(r, s, p), evaluator.MissingKey(r, s, p)), uncounted(p)},
		{r.Unsent(s.Except), unexcepted(p)},
		{s.UnsentKey(r), "No override by that key applies"},
		{s.Cost.Unsent(r), unsettled(&s.Cost)},
		{evaluator.MissingWait(r, p), OnlyLosesDelay},
	} {
		if gap.unsent.IsSet() {
			return doesNotSend(gap.unsent.InPlainForm()), gap.result
		}
	}
	return "", ""
}

func uncounted(p *policy.Policy) string {
	switch {
	case p.Kind() != policy.Counting || p.Shadow:
		return "It has no effect"
	case p.Endpoint.FailMode == limit.FailClosed:
		return "It fails closed, so its requests get 500"
	default:
		return "It fails open, so only the fallback limiter counts its requests"
	}
}

func unexcepted(p *policy.Policy) string {
	if p.Kind() == policy.Admitting {
		return "It exempts no request that except might cover"
	}
	return "It also applies to the requests that except is meant for"
}

func unsettled(c *match.Cost) string {
	if c.IsReported() {
		return fmt.Sprintf("Each request costs %d, whatever its response", max(1, c.Estimate))
	}
	return "A cost that is not sent counts as 1, and nothing is refunded"
}

// FirstFailing returns a policy that can deny a request and has this fail mode, nil if there is none. A proxy that
// sends the plain form has one fail mode for all of them.
func FirstFailing(d Domain, mode limit.FailMode) *policy.Policy {
	for _, p := range d.Policies() {
		if p.Kind() != policy.Admitting && !p.Shadow && p.Endpoint.FailMode == mode {
			return p
		}
	}
	return nil
}
