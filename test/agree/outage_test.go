package agree_test

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/draw"
)

const (
	outageSets    = "outage: sets"
	announcedSets = "outage: sets with an announcement"

	ambiguousKey = "an ambiguous key"
)

// checkOutage sends the requests again while the service is down. A request is orderly if the service has allowed it.
// The service's evaluator says which policies cover a request, and checkExplain compares that with Envoy.
//
// The orderly requests go first, and without those that have an excuse, which could take the tokens of the others.
// Then follow those whose only excuse is the spelling of a key. They are counted by address, but must not fail closed.
// The last are the requests that a fail-closed policy covers.
func checkOutage(t *testing.T, tr *trial) *finding {
	tr.stopService()
	tr.tally[outageSets]++
	if tr.isAnnounced(limit.FailOpen) || tr.isAnnounced(limit.FailClosed) || tr.losesExemptions() {
		tr.tally[announcedSets]++
	}
	var mustFail, mustNotFail []int
	for i, x := range tr.exchanges {
		covering := tr.cover(x)
		failsClosed := slices.ContainsFunc(covering, func(c evaluator.Coverage) bool {
			return !c.IsSkipped && fails(c.Policy, limit.FailClosed) && !tr.mayHaveOnlyItsDenylist(c)
		})
		if failsClosed {
			mustFail = append(mustFail, i)
		}
		if failsClosed || x.isDenied() {
			continue
		}
		if why := tr.excuse(x, covering); why != "" {
			tr.tally["outage: orderly requests excused by "+why]++
			if why == ambiguousKey && !repeatsKeyOfReplacer(x, covering) {
				mustNotFail = append(mustNotFail, i)
			}
			continue
		}
		reply := tr.send(t, x)
		isClosed := reply.StatusCode == http.StatusServiceUnavailable
		switch {
		case reply.StatusCode == x.reply.StatusCode && hasPassed(reply) == hasPassed(x.reply):
			tr.tally["outage: orderly requests that pass"]++
		case isClosed && tr.isAnnounced(limit.FailClosed), !isClosed && tr.isAnnounced(limit.FailOpen),
			tr.losesExemptions() && len(x.Claims) > 0:
			tr.tally["outage: orderly requests excused by an announcement"]++
		default:
			return &finding{fmt.Sprintf("an orderly request gets %d in an outage", reply.StatusCode), x.String(), i}
		}
	}
	for _, i := range mustNotFail {
		x := tr.exchanges[i]
		if tr.isAnnounced(limit.FailClosed) || tr.losesExemptions() && len(x.Claims) > 0 {
			continue
		}
		if reply := tr.send(t, x); reply.StatusCode == http.StatusServiceUnavailable && !hasPassed(reply) {
			return &finding{"an orderly request with an ambiguous key gets 503 in an outage", x.String(), i}
		}
		tr.tally["outage: requests with an ambiguous key that do not fail closed"]++
	}
	for _, i := range mustFail {
		if x := tr.exchanges[i]; hasPassed(tr.send(t, x)) {
			return &finding{"a request passes a fail-closed policy", x.String(), i}
		}
		tr.tally["outage: requests that fail closed"]++
	}
	return nil
}

// mayHaveOnlyItsDenylist tells whether a policy may be replaced. The service still applies a denylist to its keys, but
// Envoy knows none.
func (tr *trial) mayHaveOnlyItsDenylist(c evaluator.Coverage) bool {
	return c.Listed() == policy.Deny && slices.ContainsFunc(tr.domain.Policies(), func(other *policy.Policy) bool {
		return !other.Shadow && slices.Contains(other.Replaces, c.Policy.Endpoint.ID)
	})
}

// losesExemptions tells whether generate has announced that the header of a JWT exempts no request.
func (tr *trial) losesExemptions() bool {
	return slices.ContainsFunc(tr.warnings, func(w string) bool { return strings.Contains(w, "exempts no request with a valid") })
}

func hasPassed(reply *http.Response) bool { return reply.Header.Get("X-Backend") != "" }

func fails(p *policy.Policy, mode limit.FailMode) bool {
	return p.Spec != nil && !p.Shadow && p.Kind() != policy.Admitting && p.Endpoint.FailMode == mode
}

// cover returns the policies that cover a request in the service.
func (tr *trial) cover(x *exchange) []evaluator.Coverage {
	var e evaluator.Evaluation
	e.Request.Describe(describe(x))
	covering, _ := e.Cover(tr.domain) // After an error, the service has denied the request.
	return covering
}

// isAnnounced tells whether generate has named a policy with this fail mode, because its outage rule is not exact.
func (tr *trial) isAnnounced(mode limit.FailMode) bool {
	return slices.ContainsFunc(tr.warnings, func(warning string) bool {
		words := strings.FieldsFunc(warning, func(r rune) bool { return strings.ContainsRune(" ,:;'", r) })
		return strings.HasPrefix(warning, "while the service is down") && slices.ContainsFunc(words, func(word string) bool {
			p := tr.domain.Policy(strings.TrimSuffix(word, "."))
			return p != nil && fails(p, mode)
		})
	})
}

// excuse names the approximation in docs/reference/outages.md for which Envoy may deny an orderly request, if any.
func (tr *trial) excuse(x *exchange, covering []evaluator.Coverage) string {
	if tr.isPreflightWithoutKey(x) {
		return "a missing key for which the service skips the policy"
	}
	covers, quotas, weakest := map[*policy.Policy]bool{}, 0, ""
	isAllowlisted := slices.ContainsFunc(covering, func(c evaluator.Coverage) bool { return c.Listed() == policy.Admit })
	for _, c := range covering {
		if !fails(c.Policy, limit.FailOpen) && !fails(c.Policy, limit.FailClosed) {
			continue
		}
		if c.Policy.Quota && !covers[c.Policy] {
			quotas++
		}
		covers[c.Policy] = true
		switch {
		case c.IsSkipped:
			return "a missing key for which the service skips the policy"
		case isAllowlisted:
			return "an allowlist"
		case quotas > 1: // The client may be beyond one of them, and Envoy's bucket has only the highest numbers.
			return "several quotas"
		case hasAmbiguousKey(x, c):
			weakest = ambiguousKey
		}
	}
	for _, p := range tr.domain.Policies() {
		if !fails(p, limit.FailOpen) && !fails(p, limit.FailClosed) {
			continue
		}
		// A policy that covers the request may be charged for another of its mappings, so it is not left out here.
		mappings := slices.Concat(p.Spec.Alternatives, p.Spec.Except)
		for _, other := range tr.domain.Policies() {
			if slices.Contains(other.Replaces, p.Endpoint.ID) {
				mappings = slices.Concat(mappings, other.Spec.Alternatives, other.Spec.Except)
			}
		}
		for _, m := range mappings {
			if why := undecidable(x, &m); why != "" && (!covers[p] || len(p.Spec.Alternatives) > 1) {
				return why
			}
		}
	}
	return weakest
}

// repeatsKeyOfReplacer tells whether a request may repeat a key of a policy that replaces another. A parameter with an
// escape in its name may be any.
func repeatsKeyOfReplacer(x *exchange, covering []evaluator.Coverage) bool {
	isRepeated := func(key match.Key) bool {
		switch key.Source {
		case match.Header:
			return len(x.Header(key.Field)) > 1
		case match.Query:
			query := "&" + strings.Join(x.Query, "&")
			return strings.Count(query, "&"+key.Field+"=") > 1 || escapedName.MatchString(query)
		case match.Cookie:
			return strings.Count(strings.Join(x.Header("cookie"), ";"), key.Field+"=") > 1
		default:
			return false
		}
	}
	return slices.ContainsFunc(covering, func(c evaluator.Coverage) bool {
		return len(c.Policy.Replaces) > 0 && slices.ContainsFunc(c.Policy.Spec.Keys, isRepeated)
	})
}

// isPreflightWithoutKey tells whether the service skips a policy for that reason. Cover leaves such a policy out.
func (tr *trial) isPreflightWithoutKey(x *exchange) bool {
	var r match.Request
	if r.Describe(describe(x)); !r.IsPreflight() {
		return false
	}
	matches, _ := tr.domain.Index().Match(&r)
	return slices.ContainsFunc(matches, func(m match.Match) bool {
		values, err := m.Combinations(&r)
		for k := range m.Keys {
			if err == nil && values.Value(0, k) == "" {
				return !tr.domain.Policy(m.ID).Shadow
			}
		}
		return false
	})
}

// hasAmbiguousKey tells whether a request repeats a key, or spells it in another way than the service does.
func hasAmbiguousKey(x *exchange, c evaluator.Coverage) bool {
	for i, key := range c.Policy.Spec.Keys {
		value, isAmbiguous := c.Entries[1+i].Value, false
		switch key.Source {
		case match.Header:
			isAmbiguous = key.Attribute != match.UserAgent && strings.Contains(strings.Join(x.Header(key.Field), ","), ",")
		case match.Host:
			isAmbiguous = value != x.Host
		case match.Query:
			isAmbiguous = !slices.Contains(x.Query, key.Field+"="+value)
		case match.Cookie:
			isAmbiguous = !strings.HasSuffix(strings.Join(x.Header("cookie"), ""), key.Field+"="+value)
		case match.PathParam:
			isAmbiguous = ambiguity.MatchString(x.Path) || !strings.Contains(x.Path, "/"+value)
		default:
		}
		if isAmbiguous && !key.Shared && !slices.Contains(c.MissingKeys, key) {
			return true
		}
	}
	return false
}

var (
	// ambiguity finds the first segment of a path that backends read in different ways.
	ambiguity = regexp.MustCompile(`(?i)//|/\.\.?(/|$)|/[^/]*(;|%2f|%25|%[46][1-9a-f])`)
	// escapedName finds a query parameter with an escape in its name.
	escapedName = regexp.MustCompile(`&[^&=]*%`)
	// unreadableList is JSON that Envoy cannot search for an element.
	unreadableList = regexp.MustCompile(`^\[.*[\[{\\]`)
)

// undecidable names the reason for which Envoy cannot tell whether a request matches a mapping, if there is one.
func undecidable(x *exchange, m *match.Alternative) string {
	if at := ambiguity.FindStringIndex(x.Path); at != nil && m.Path.IsSet() {
		literal, _, _ := strings.Cut(strings.ToLower(m.Path.Text), "{")
		plain := strings.ToLower(x.Path[:at[0]])
		first, _, _ := strings.Cut(strings.TrimPrefix(plain, "/"), "/")
		isEarly := strings.Count(plain, "/") < strings.Count(m.Path.Text, "/") && strings.HasPrefix(literal, "/"+first+"/")
		if strings.Contains(x.Path, "..") || isEarly || strings.HasPrefix(plain, literal) || strings.HasPrefix(literal, plain) {
			return "an ambiguous path"
		}
	}
	for _, c := range m.Conditions {
		text, value := c.String(), x.Claims[strings.TrimPrefix(c.Field, draw.PayloadMetadata)]
		switch {
		case c.Source == match.ClientAddress && strings.Contains(x.Address, ":") && strings.Contains(text, "::"):
			return "an IPv6 range"
		case !c.NeedsAuth() || !strings.Contains(text, "*"):
		case unreadableList.MatchString(value):
			return "a wildcard for a list with a list, an object or an escape"
		case regexp.MustCompile(`^\d{7,}$`).MatchString(value) && regexp.MustCompile(`\d\*`).MatchString(text):
			return "a wildcard for a number with an exponent"
		}
	}
	return ""
}
