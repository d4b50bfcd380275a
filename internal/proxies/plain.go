package proxies

import (
	"cmp"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// PlainRemedy is the remedy for a Gap of a proxy that sends the plain form. Generating again closes only some.
const PlainRemedy = "add what is missing to the proxy's request descriptor, for Contour with ratelimit generate. " +
	"If the proxy cannot send it, change the policy"

// PlainGap completes the sentence "The proxy ..." if the one that has described r in the plain form cannot enforce a
// policy for the requests of a spec. Otherwise it is empty.
func PlainGap(r *match.Request, s *match.Spec, p *policy.Policy) (why string) {
	if unsent := cmp.Or(evaluator.MissingCall(r, s, p), s.Unsent(r)); unsent.IsSet() {
		return doesNotSend(unsent.InPlainForm())
	}
	return ""
}

// FirstFailing returns a policy that can deny a request and has this fail mode, nil if there is none. A proxy that
// sends the plain form has one fail mode for all of them.
func FirstFailing(d *policy.Domain, mode limit.FailMode) *policy.Policy {
	for _, p := range d.Policies() {
		if p.Kind() != policy.Admitting && !p.Shadow && p.Endpoint.FailMode == mode {
			return p
		}
	}
	return nil
}
