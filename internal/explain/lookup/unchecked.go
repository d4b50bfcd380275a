package lookup

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A person describes a request in part, and the real one may have more. So a look-up says what it could not check.

// Gap is something that the description of a request leaves out, and the lists and policies that depend on it.
type Gap struct {
	Attribute match.Attribute
	users     []string
}

func (g Gap) String() string {
	return fmt.Sprintf("the rules of %s that depend on the %v", enumerated(g.users), g.Attribute)
}

// UncheckedFor returns a sentence for each gap, with the flag that fills it.
func UncheckedFor(domain *policy.Domain, request *match.Description) (sentences []string) {
	for _, gap := range Gaps(domain, request) {
		sentences = append(sentences, fmt.Sprintf("%v. If the client has one, %s", gap, howToGive(gap.Attribute)))
	}
	return sentences
}

// Gaps returns those of a request.
func Gaps(domain *policy.Domain, request *match.Description) (gaps []Gap) {
	var e evaluator.Evaluation
	given := *request
	if given.IsHostAssumed {
		given.URL = strings.TrimPrefix(given.URL, assumedOrigin)
	}
	e.Request.Describe(&given)
	if _, err := e.Explain(domain); err != nil {
		return nil // The look-up itself reports that.
	}
	var attributes []match.Attribute
	users := map[match.Attribute][]string{}
	add := func(a match.Attribute, user string) {
		if users[a] == nil {
			attributes = append(attributes, a)
		}
		if !slices.Contains(users[a], user) {
			users[a] = append(users[a], user)
		}
	}
	for _, k := range domain.Index().Listed() {
		if e.Request.Lacks(k.Attribute) {
			add(k.Attribute, "allowlists and denylists")
		}
	}
	for _, p := range domain.Policies() {
		if p.Spec == nil || p.Shadow {
			continue
		}
		if a := p.Spec.Lacking(&e.Request); a.IsSet() {
			add(a, "policy "+p.Endpoint.ID)
		}
		if e.Request.Host == "" && p.Spec.HasKey(match.Host) && p.Spec.Mismatch(&e.Request) == "" {
			add(match.Attribute{Source: match.Host}, "policy "+p.Endpoint.ID)
		}
		overrides := domain.SummarizeOverrides(time.Time{}, p)
		hasLists := overrides.HasAllowlist || overrides.HasDenylist
		lacksAddress := request.ClientAddress == "" && p.Spec.HasKey(match.ClientAddress)
		if hasLists && lacksAddress && p.Spec.Mismatch(&e.Request) == "" {
			add(match.Attribute{Source: match.ClientAddress}, "allowlists and denylists")
		}
	}
	for _, a := range attributes {
		gaps = append(gaps, Gap{a, users[a]})
	}
	return gaps
}

// UncheckedProxies returns what policies need of a proxy beyond what every generated one does.
func UncheckedProxies(policies []*policy.Policy) (sentences []string) {
	var ids, needs []string
	for _, p := range policies {
		if p.Spec != nil && len(manifest.Needs(p)) > 0 {
			ids, needs = append(ids, p.Endpoint.ID), append(needs, manifest.Needs(p)...)
		}
	}
	if ids == nil {
		return nil
	}
	slices.Sort(needs)
	return []string{fmt.Sprintf("whether the proxies were generated for %s. A hot reload is not enough if a proxy:\n- %s",
		enumerated(slices.Compact(ids)), strings.Join(slices.Compact(needs), "\n- "))}
}

// UncheckedAuthentication is for a request that is on a denylist.
const UncheckedAuthentication = "whether the proxy authenticates. If it does, a denied client can go on guessing " +
	"keys, unless the proxy was generated with --deny-before-auth"

func enumerated(texts []string) string {
	if more := len(texts) - maxHints; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(texts[:maxHints], ", "), more)
	}
	return strings.Join(texts, ", ")
}

func howToGive(a match.Attribute) string {
	switch flag := FlagOf(a.Source); {
	case a.Source == match.Header:
		return fmt.Sprintf("add -H '%s: VALUE'", a.Field)
	case a.Source == match.Cookie:
		return fmt.Sprintf("add -H 'cookie: %s=VALUE'", a.Field)
	case flag == MethodAndURL:
		return "add it to the URL"
	default:
		return "add " + flag
	}
}

// FlagOf returns the flag that gives a source its value, or MethodAndURL.
func FlagOf(s match.Source) string {
	switch s {
	case match.ClientAddress:
		return "--client-address"
	case match.Header, match.Cookie:
		return "--header"
	case match.Claim, match.ClaimValues:
		return "--claim"
	case match.Metadata, match.MetadataValues:
		return "--metadata"
	case match.MTLSIdentity:
		return "--mtls-identity"
	case match.Host, match.PathParam, match.Query, match.ResponseHeader, match.ResponseMetadata:
	}
	return MethodAndURL
}

// UncheckedBeside returns what else can deny the requests of a client, of which a descriptor names only some keys.
func UncheckedBeside(domain *policy.Domain, entries []policy.Entry) []string {
	isOther := func(p *policy.Policy) bool {
		return p.Spec != nil && !p.Shadow && p.Kind() != policy.Admitting && p != domain.Routed(entries)
	}
	isAbsent := func(k match.Key) bool { return policy.ValueOf(entries, k.Name) == "" }
	sentences := UncheckedAddresses(domain.Routed(entries), entries)
	if !slices.ContainsFunc(domain.Policies(), isOther) && !slices.ContainsFunc(domain.Index().Listed(), isAbsent) {
		return sentences
	}
	return append(sentences, "the other policies and lists for the client's requests. To check them, describe a "+
		"request, like GET /path, in place of KEY=VALUE")
}
