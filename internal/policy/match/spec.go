// Package match finds the policies that cover an HTTP request, and the values of their keys.
//
//	spec.go        what a policy says with match, per and cost
//	descriptor.go  the descriptor in which a proxy describes a request
//	plain.go       its plain form, for proxies that cannot run the generated filters
//	request.go     the attributes of that request; description.go takes them from a caller that is no proxy
//	values.go      the values of a header, a query parameter or a cookie
//	readings.go    the readings of a path
//	path.go        path patterns; span.go has those with a {name...}
//	condition.go   conditions on other attributes; claims.go reads the values of claims and metadata
//	index.go       which policies cover a request; byvalue.go finds those that differ only in a value
//	keys.go        the derived descriptors of a match
//	fold.go        the spelling of a key with ignore_case; scheme.go has that of credentials
//	cost.go        what a request costs, before its response; end.go has what it has used
//	prices.go      which entry of prices applies to it
//	delay.go       how a proxy learns how long a request must wait
//	unsent.go      what holds if the proxy does not send an attribute
//	address.go     which addresses are one client
//	budget.go      how much work one request can cause
//	overlap.go     whether two specs can cover one request; covers.go whether one has all requests of another
//	bounds.go      the memory of some specs, and how many of them can cover one request
//	labels.go      how the hashes spell types and fields
//
// A client chooses how it spells a request, and backends read spellings differently. So a limit applies if it covers
// any reading of the request, and replaces other limits only if it covers all of them.
//
// The package knows no limits and no files. pkg/policy makes the specs.
package match

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Spec is what one policy says about HTTP requests. It is immutable.
type Spec struct {
	// ID is the endpoint_id.
	ID string
	// Alternatives is never empty. The first that holds applies.
	Alternatives []Alternative
	// Except has the requests that the policy does not cover after all.
	Except []Alternative
	// Keys are sorted by name, as in the derived descriptor.
	Keys []Key
	Cost Cost
	// BeforeAuth decides the policy ahead of the authentication filters. SaysBeforeAuth tells whether the file has
	// that field at all.
	BeforeAuth, SaysBeforeAuth bool
	// IsExemption is true for a policy without limits. It matches a path only in the case in which it is written.
	IsExemption bool
	// IsUnavailable is true for the stand-in of policies that could not be loaded. Its requests get 503.
	IsUnavailable bool
	// Team names the team that has written the policy, and is empty for the platform.
	Team string
	// MaxDelay is how long a request may wait for its tokens, 0 if none may.
	MaxDelay time.Duration
}

// Alternative is one mapping of match. All of its fields must hold, and the zero value covers every request.
type Alternative struct {
	// Hosts are in lower case, and may begin with "*.".
	Hosts []string
	Path  Path
	// Methods are in upper case.
	Methods    []string
	Conditions []Condition
	// Cost takes the place of the policy's cost, unless it is 0.
	Cost int64
}

// Key is one entry of per.
type Key struct {
	Name string
	Attribute
	// Prefixes is for the source ClientAddress.
	Prefixes Prefixes

	// ClaimName is a claim as the policy file names it, with dots between nested names. It is empty for other sources.
	ClaimName string
	IfMissing IfMissing
	// SaysIfMissing tells whether the file has that field at all.
	SaysIfMissing bool
	// Shared keeps the key out of the bucket's name. It is then only for overrides and prices.
	Shared bool
	// IgnoreCase makes one value of all that have the same result of Fold.
	IgnoreCase bool
}

// InvalidTeamSuffix ends the ID of the Spec that stands in for a team without valid files. No policy can have
// parentheses.
const InvalidTeamSuffix = ".(invalid)"

// WrittenField returns Field as the policy file has it.
func (k Key) WrittenField() string { return cmp.Or(k.ClaimName, k.Field) }

// String names the source as the policy file does, as in "header x-tenant".
func (k Key) String() string {
	if ipv4, ipv6 := k.Prefixes.Lengths(); k.Prefixes.IsSet() {
		return fmt.Sprintf("%s by IPv4 /%d and IPv6 /%d", k.Source, ipv4, ipv6)
	}
	return Attribute{k.Source, k.WrittenField()}.String()
}

// IfMissing says what happens to a request without a value for a Key, as a policy file spells it.
type IfMissing string

// The choices: deny the request, count all such requests in one bucket, or do not apply the policy.
const (
	MissingDeny  IfMissing = "deny"
	MissingShare IfMissing = "share"
	MissingSkip  IfMissing = "skip"
)

// Source is a kind of attribute, as the request descriptor spells it.
type Source string

// The sources of a request.
const (
	ClientAddress Source = "client_address"
	Header        Source = "header"
	Claim         Source = "jwt_claim"
	MTLSIdentity  Source = "mtls_identity"
	Host          Source = "host"
	PathParam     Source = "path_param"
	Query         Source = "query"
	Cookie        Source = "cookie"
	Metadata      Source = "metadata"
	// ClaimValues is a claim as JSON, so that it can be a list. Conditions read it, and keys read Claim. If a proxy
	// sends only Claim, conditions read that where it is not empty.
	ClaimValues Source = "jwt_claims"
	// MetadataValues is the same for Metadata. If a proxy sends only Metadata, conditions read that.
	MetadataValues Source = "metadata_values"
)

// The sources of a response.
const (
	ResponseHeader   Source = "response_header"
	ResponseMetadata Source = "response_metadata"
)

// Attribute is something that a proxy can tell about a request or its response. The zero value is none.
type Attribute struct {
	Source Source
	// Field is the name of the header, claim, parameter or cookie. It is empty for a source that has only one value.
	Field string
}

// The parts of a request that an Alternative tests itself. Only the plain form can leave them out.
var (
	requestMethod = Attribute{Source: KeyMethod}
	requestHost   = Attribute{Source: Host}
	requestPath   = Attribute{Source: KeyPath}
)

// IsSet tells whether a is an attribute.
func (a Attribute) IsSet() bool { return a.Source != "" }

// String names the attribute for people, as in "header x-tenant".
func (a Attribute) String() string {
	return strings.TrimSpace(string(a.AsText().Source) + " " + a.Field)
}

// IsJSON tells whether a proxy sends a as JSON.
func (a Attribute) IsJSON() bool { return a.Source == ClaimValues || a.Source == MetadataValues }

// AsText returns the attribute that has the same value as text, which is a itself unless that is JSON.
func (a Attribute) AsText() Attribute {
	switch a.Source {
	case ClaimValues:
		return a.As(Claim)
	case MetadataValues:
		return a.As(Metadata)
	case ClientAddress, Header, Claim, MTLSIdentity, Host, PathParam, Query, Cookie, Metadata, ResponseHeader,
		ResponseMetadata:
	}
	return a
}

// InOtherForm returns a claim or metadata as JSON if a is its text, and the reverse. It is zero for other sources.
func (a Attribute) InOtherForm() Attribute {
	switch {
	case a.IsJSON():
		return a.AsText()
	case a.Source == Claim:
		return a.As(ClaimValues)
	case a.Source == Metadata:
		return a.As(MetadataValues)
	default:
		return Attribute{}
	}
}

// NeedsAuth tells whether a is known only behind the authentication filters.
func (a Attribute) NeedsAuth() bool {
	return a.Source == Claim || a.Source == Metadata || a.IsJSON()
}

// IsOfResponse tells whether a is known only when the request ends.
func (a Attribute) IsOfResponse() bool {
	return a.Source == ResponseHeader || a.Source == ResponseMetadata || a == Responder
}

// IsAlwaysSent tells whether every generated request descriptor has a, whatever policies it was generated for.
func (a Attribute) IsAlwaysSent() bool {
	switch a.Source {
	case ClientAddress, Host, PathParam, KeyMethod, KeyPath:
		return true
	case Header, Claim, MTLSIdentity, Query, Cookie, Metadata, ClaimValues, MetadataValues, ResponseHeader,
		ResponseMetadata:
	}
	return false
}

// Attributes returns what a proxy has to send for s, beyond what it always sends.
func (s *Spec) Attributes() []Attribute {
	all := []Attribute{s.Cost.Header, s.Cost.Usage.Attribute, s.Cost.Usage.Final, s.Cost.Refund}
	for _, t := range s.Cost.Usage.Plus {
		all = append(all, t.Attribute)
	}
	if s.Cost.Usage.Resets != nil {
		all = append(all, Responder)
	}
	if s.MaxDelay > 0 {
		all = append(all, CanWait)
	}
	for _, k := range s.Keys {
		all = append(all, k.Attribute)
	}
	for _, a := range slices.Concat(s.Alternatives, s.Except) {
		for _, c := range a.Conditions {
			all = append(all, c.Attribute)
		}
	}
	return Sorted(slices.DeleteFunc(all, func(a Attribute) bool { return !a.IsSet() || a.IsAlwaysSent() }))
}

// Sorted sorts attributes, and removes duplicates.
func Sorted(all []Attribute) []Attribute {
	slices.SortFunc(all, func(a, b Attribute) int {
		return cmp.Or(cmp.Compare(a.Source, b.Source), cmp.Compare(a.Field, b.Field))
	})
	return slices.Compact(all)
}

// HasKey tells whether a key of s has this source.
func (s *Spec) HasKey(source Source) bool {
	return slices.ContainsFunc(s.Keys, func(k Key) bool { return k.Source == source })
}

// String shows which requests s covers, as in "POST api.example.com /ocr/** x-plan="free"".
func (s *Spec) String() string {
	if s.Except == nil {
		return describe(s.Alternatives)
	}
	return describe(s.Alternatives) + ", except " + describe(s.Except)
}

func describe(alternatives []Alternative) string {
	texts := make([]string, len(alternatives))
	for i := range alternatives {
		texts[i] = alternatives[i].String()
	}
	return strings.Join(texts, " or ")
}

// String shows which requests a covers.
func (a *Alternative) String() string {
	parts := []string{strings.Join(a.Methods, ","), strings.Join(a.Hosts, ","), a.Path.String()}
	for _, c := range a.Conditions {
		parts = append(parts, c.String())
	}
	return cmp.Or(strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " "), "all requests")
}
