package policy

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// RouteKey is the key of the first entry of a derived descriptor. Its value is the endpoint id.
const RouteKey = "endpoint_id"

// MissingValue stands for a key that a request lacks, if such requests share a bucket.
const MissingValue = match.MissingValue

// Route summarizes the fields match, per and cost of a policy: which HTTP requests it covers, and where Envoy finds
// their keys and costs. The derived descriptor of the policy has RouteKey, and then the Keys. The service itself
// decides by Policy.Spec, and keeps Route for programs that use it and for the hashes that deployed proxies carry.
//
// A Route is incomplete: it cannot express a list of matches, except, or every kind of condition and cost. So it is not
// enough to tell whether the policy covers a request.
type Route struct {
	// Hosts are in lower case, and may begin with "*.". No host matches two of them. None means all.
	Hosts []string
	// Path has no slash at its end, unless it is the exact path "/". It is empty for all paths.
	Path     string
	IsPrefix bool
	// Methods has HEAD if it has GET. None means all.
	Methods []string
	// Headers must all have these values. Their names are in lower case.
	Headers []Entry
	// Keys are sorted by name.
	Keys []Key
	Cost Cost
}

// routeOf summarizes a spec. Of several alternatives it takes the first.
func routeOf(s *match.Spec) *Route {
	a := &s.Alternatives[0]
	r := &Route{
		Hosts: a.Hosts, Path: a.Path.Text, IsPrefix: a.Path.IsPrefix, Methods: a.Methods,
		Cost: Cost{Header: s.Cost.Header.Field, RefundHeader: s.Cost.Refund.Field},
	}
	for _, c := range a.Conditions {
		if c.Source == match.Header && len(c.Values) == 1 && !c.HasPatterns() {
			r.Headers = append(r.Headers, Entry{c.Field, c.Values[0]})
		}
	}
	for _, k := range s.Keys {
		r.Keys = append(r.Keys, Key{
			Name: k.Name, Source: KeySource(k.Source), Field: k.WrittenField(), IfMissing: IfMissing(k.IfMissing),
			Shared: k.Shared, IPv4Prefix: k.Prefixes.IPv4, IPv6Prefix: k.Prefixes.IPv6, IgnoreCase: k.IgnoreCase,
		})
	}
	if terms := s.Cost.Usage.Terms(); terms != nil {
		if first := terms[0]; first.Source == match.ResponseHeader {
			r.Cost.ResponseHeader = first.Field
		} else {
			r.Cost.ResponseMetadata = first.Field
		}
	}
	return r
}

// String shows which requests r covers, as in "POST api.example.com /ocr/** x-plan=free".
func (r *Route) String() string {
	parts := []string{strings.Join(r.Methods, ","), strings.Join(r.Hosts, ","), r.Path}
	if r.IsPrefix {
		parts[2] += "/**"
	}
	for _, h := range r.Headers {
		parts = append(parts, h.Key+"="+strconv.Quote(h.Value))
	}
	return cmp.Or(strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " "), "all requests")
}

// KeySource is where the value of a Key comes from, as a policy file spells it.
type KeySource string

// The sources.
const (
	FromHeader        KeySource = "header"
	FromClaim         KeySource = "jwt_claim"
	FromClientAddress KeySource = "client_address"
	FromMTLS          KeySource = "mtls_identity"
)

// IfMissing says what happens to a request without a value for a Key, as a policy file spells it.
type IfMissing string

// The choices: deny the request, count all such requests in one bucket, or do not apply the policy.
const (
	MissingDeny  IfMissing = "deny"
	MissingShare IfMissing = "share"
	MissingSkip  IfMissing = "skip"
)

// Key is one entry of per. Each of its values has a bucket.
type Key struct {
	Name   string
	Source KeySource
	// Field is the name of the header or claim.
	Field     string
	IfMissing IfMissing
	// Shared keeps the key out of the bucket's name. It is then only for overrides.
	Shared bool
	// IPv4Prefix and IPv6Prefix are how many bits of a client's address count. They are 0 for the defaults, 32 and 64.
	IPv4Prefix, IPv6Prefix int
	// IgnoreCase gives one bucket to the values that differ only in case.
	IgnoreCase bool
}

// String names the source, as in "header x-tenant".
func (k Key) String() string { return strings.TrimSpace(string(k.Source) + " " + k.Field) }

// Cost says where Envoy finds the cost of a request. With the zero value each costs 1.
type Cost struct {
	// Header is a request header, and RefundHeader a response header with what was not used.
	Header, RefundHeader string
	// ResponseHeader or ResponseMetadata, which is "namespace:key", has the usage after the response. Of a sum, it
	// is the first in alphabetical order.
	ResponseHeader, ResponseMetadata string
}

// IsReported tells whether the cost is known only after the response.
func (c Cost) IsReported() bool { return c.ResponseHeader != "" || c.ResponseMetadata != "" }

// Routed returns the policy from whose per a descriptor is derived, nil if there is none. A more specific policy may
// still match the descriptor.
//
// It is exported for the packages of this module, and a program that embeds the service does not need it.
func (d *Domain) Routed(descriptor []Entry) *Policy {
	if len(d.routed) == 0 || len(descriptor) == 0 {
		return nil
	}
	p := d.routed[descriptor[0].Value]
	if p == nil || !slices.EqualFunc(p.Pattern, descriptor, func(m Matcher, e Entry) bool { return m.key == e.Key }) {
		return nil
	}
	return p
}

// Normalize rewrites the values of a descriptor of r to those that name its bucket. Doing so twice changes nothing. It
// returns a key without a value, unless there is none or such requests share a bucket. One that skips the policy wins.
func (r *Route) Normalize(descriptor []Entry) (missing *Key) {
	for i := range r.Keys {
		k, value := &r.Keys[i], &descriptor[1+i].Value
		if *value == "" && k.IfMissing != MissingShare && (missing == nil || k.IfMissing == MissingSkip) {
			missing = k
		}
		key := match.Key{Attribute: match.Attribute{Source: match.Source(k.Source)}, IfMissing: match.IfMissing(k.IfMissing)}
		key.Prefixes, key.IgnoreCase = match.Prefixes{IPv4: k.IPv4Prefix, IPv6: k.IPv6Prefix}, k.IgnoreCase
		*value = key.Normalize(*value)
	}
	return missing
}
