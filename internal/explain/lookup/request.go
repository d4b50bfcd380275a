package lookup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Request returns the policies that cover a request. If there is none, the error says what they need.
func Request(domain *policy.Domain, request *match.Description) ([]evaluator.Coverage, error) {
	var e evaluator.Evaluation
	e.Request.Describe(request)
	covered, err := e.Cover(domain)
	if err != nil {
		return nil, fmt.Errorf("the request is denied: %w", err)
	}
	if len(covered) > 0 {
		return covered, nil
	}
	x, err := Explain(domain, request)
	if err != nil {
		return nil, err
	}
	text := "no policy covers the request as you describe it."
	for _, m := range x.Misses[:min(len(x.Misses), maxHints)] {
		text += fmt.Sprintf("\n  %s: %s", m.EndpointID, m.Reason)
	}
	if len(x.Misses) > maxHints {
		text += "\nratelimit explain shows the other policies."
	}
	if slices.ContainsFunc(domain.Policies(), func(p *policy.Policy) bool { return p.Spec == nil }) {
		text += "\nFor a policy with a descriptor, give its entries as KEY=VALUE."
	}
	return nil, errors.New(text)
}

// UnmatchedError says what it means that no policy of a domain matches a request, or else a descriptor.
func UnmatchedError(domain *policy.Domain, isRequest bool) error {
	has := func(spec bool) bool {
		return slices.ContainsFunc(domain.Policies(), func(p *policy.Policy) bool { return (p.Spec != nil) == spec })
	}
	switch {
	case !isRequest && has(true):
		return errors.New("no policy matches this descriptor. That says nothing about the client's requests, because " +
			"policies with match or per depend on the whole request")
	case !isRequest:
		return describe.ErrUnmatched
	case has(false):
		return errors.New("no policy with match or per matches this request. Policies with a descriptor depend on " +
			"what Envoy sends: to explain those, give its entries as KEY=VALUE")
	default:
		return errors.New("no policy with match or per matches this request: as you describe it, it is allowed " +
			"without a limit")
	}
}

// exampleAddress stands for the client's address if that is not given, because every real request has one.
const exampleAddress = "192.0.2.1"

const uncheckedUsage = "how much the client has used, and whether block_for denies it now. ratelimit bucket shows that"

// ExplainDescriptor returns each policy that matches a descriptor, and why the others do not.
func ExplainDescriptor(domain *policy.Domain, descriptor []policy.Entry) *describe.Explanation {
	e := describe.Explain(domain, descriptor)
	if e.Unchecked = UncheckedBeside(domain, descriptor); e.HasBuckets() {
		e.Unchecked = append(e.Unchecked, uncheckedUsage)
	}
	return e
}

// Explain returns each policy that matches a request, and why the others do not. After an error, it has none.
func Explain(domain *policy.Domain, given *match.Description) (*describe.Explanation, error) {
	explanation, request := describe.NewExplanation(domain), *given
	request.ClientAddress = cmp.Or(request.ClientAddress, exampleAddress)
	var e evaluator.Evaluation
	e.Request.Describe(&request)
	x, err := e.Explain(domain)
	if err != nil {
		return explanation, fmt.Errorf("the request is denied: %w", err)
	}
	isExplained := map[string]bool{}
	for _, entries := range x.Descriptors {
		id, rules := entries[0].Value, evaluator.Lookup(domain, entries)
		if len(rules) == 0 || slices.Contains(x.Replaced, rules[0].Policy.Endpoint.ID) {
			continue
		}
		isExplained[id] = true
		before := len(explanation.Matches)
		explanation.AddMatches(domain, entries)
		for i := before; i < len(explanation.Matches); i++ {
			explanation.Matches[i].SetRequest(entries, &x)
		}
	}
	explanation.SetList(x.List)
	for _, p := range domain.Policies() {
		if p.Spec != nil && !isExplained[p.Endpoint.ID] {
			explanation.AddMiss(p, whyNot(p, domain, &e.Request, x))
		}
	}
	if explanation.Unchecked = UncheckedFor(domain, given); explanation.HasBuckets() {
		explanation.Unchecked = append(explanation.Unchecked, uncheckedUsage)
	}
	if x.List != nil && x.List.Always == policy.Deny && given.ClientAddress != "" {
		explanation.Unchecked = append(explanation.Unchecked, UncheckedAuthentication)
	}
	return explanation, nil
}

// whyNot says why a policy with match or per does not apply to a request.
func whyNot(p *policy.Policy, domain *policy.Domain, r *match.Request, x evaluator.Explanation) string {
	spec := p.Spec
	i := slices.IndexFunc(x.Descriptors, func(d []policy.Entry) bool { return d[0].Value == spec.ID })
	switch differs := spec.Mismatch(r); {
	case i >= 0 && len(evaluator.Lookup(domain, x.Descriptors[i])) > 0:
		return "another policy replaces it"
	case i >= 0:
		return fmt.Sprintf("the request has no %v", evaluator.Normalize(p.Spec, x.Descriptors[i]))
	case differs != "":
		return differs
	case spec.IsExemption:
		return "an exemption holds only for a request that cannot be read in another way"
	default:
		return "a CORS preflight does not have its key"
	}
}
