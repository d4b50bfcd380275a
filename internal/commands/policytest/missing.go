package policytest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A request without its key gets the status of a used-up limit, from the same policy. So a step can get what it expects
// and show nothing about the limit. Some steps leave the key out on purpose, so it gets a note, and passes.

// lacksKeyUnasked tells whether the request is denied for a missing key, although the step has no denied_for.
func (x *expectation) lacksKeyUnasked(got *reply) bool {
	namesCause := slices.ContainsFunc(x.checks, func(c check) bool { return c.field == "denied_for" })
	return got.denial.For == denial.MissingKey && !namesCause
}

// missingKeyNote is the message about such a step. The hint is the result of misspeltKey.
func missingKeyNote(r *request, got *reply, hint string) string {
	text := fmt.Sprintf("%s is denied only because a key is missing (%s)", r.text, got.denial.Detail)
	if hint != "" {
		return text + ", and " + hint + " If not, add denied_for: missing_key to its expect"
	}
	return text + ". If the step is meant to show that, add denied_for: missing_key to its expect"
}

// misspeltKey explains a header that no policy reads, and that is one typo away from a key that the request lacks. It
// returns "" if there is none.
func misspeltKey(domain *policy.Domain, r *request, got *reply) string {
	for _, id := range got.deniedBy {
		p := domain.Policy(id)
		if p == nil || p.Spec == nil {
			continue
		}
		for _, key := range p.Spec.Keys {
			if key.Source != match.Header || r.Header.Get(key.Field) != "" {
				continue
			}
			for _, name := range slices.Sorted(maps.Keys(r.Header)) {
				if name = strings.ToLower(name); yamlfile.IsTypo(name, key.Field) && !readsHeader(domain, name) {
					return fmt.Sprintf("no policy reads the header %s: did you mean %s?", name, key.Field)
				}
			}
		}
	}
	return ""
}

func readsHeader(domain *policy.Domain, name string) bool {
	return slices.ContainsFunc(domain.Policies(), func(p *policy.Policy) bool {
		return p.Spec != nil && slices.Contains(p.Spec.Attributes(), match.Attribute{Source: match.Header, Field: name})
	})
}
