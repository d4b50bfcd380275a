// Package manifest is the contract between ratelimit generate and the service: what a proxy was generated for, and
// whether that can enforce the current policies.
//
// The service matches requests, so most edits of the policies reach every proxy by a hot reload. A proxy still has
// three things from the moment at which it was generated: the attributes that it sends, the requests that it asks
// about, and its rules for an outage of the service. Its Manifest says what those are.
//
//	manifest.go   what a proxy sends with its health checks
//	selection.go  the requests that it asks about
//	domain.go     the policies that it is generated for
//	ceiling.go    the buckets by which it stops floods while the service is down
//	hash.go       the hashes of all that, with labels.go and revised.go
//	compare.go    what it lacks for the current policies
//	risk.go       whether that can harm a request
//	plain.go      what a proxy lacks that sends the plain form of the request descriptor, and has no manifest
//	timeout.go    the timeouts of a proxy that end the wait of max_delay
//	window.go     the flow control settings with which that wait stalls other requests
package manifest

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The health checks of a generated cluster.
const (
	// CheckInterval is how long Envoy waits after the answer to a check, until it sends the next.
	CheckInterval = time.Second
	// MinCheckTimeout is the least that Envoy waits for that answer. It is longer than the usual timeout of a call, so
	// that neither overload nor a TLS handshake makes Envoy give up on all replicas.
	MinCheckTimeout = 500 * time.Millisecond
)

// The gRPC metadata of a proxy's health checks.
const (
	// Header has Manifest.String.
	Header = "x-ratelimit-generated"
	// NameHeader has the host name of the proxy.
	NameHeader = "x-ratelimit-proxy"
	// DegradedHeader says that the proxy understands SERVING with x-envoy-degraded. It has the timeout of the proxy's
	// calls.
	DegradedHeader = "x-ratelimit-accept-degraded"
)

// Manifest says what a proxy was generated for.
type Manifest struct {
	Domain string `json:"domain"`
	// Hash is that of the function Hash. The proxy also sends it with each call.
	Hash string `json:"hash"`
	// Rules is a hash of the outage rules without their Ceilings. Those are in the order of OutageLimits. If there are
	// more than maxCeilings, they are part of Rules instead.
	Rules    string    `json:"rules,omitempty"`
	Ceilings []Ceiling `json:"ceilings,omitempty"`
	// AsOf is when the last override has expired that the outage rules leave out. It is zero if they have all.
	AsOf time.Time `json:"as_of,omitzero"`
	// MapsStatuses is always true. Without it, a replica of 0.16.0 or 0.17.0 would report the proxy as stale.
	MapsStatuses bool `json:"maps_statuses,omitempty"`
	// EndsStray is true if the proxy sends the end of a request to any replica, because no policy has needed more.
	EndsStray bool `json:"ends_stray,omitempty"`
	// Attributes are those that the proxy sends beyond the fixed ones, by their match.Attribute.Key.
	Attributes []string `json:"attributes,omitempty"`
	// Part is set if the proxy leaves some policies to another.
	Part match.Part `json:"part,omitempty"`
	// Early is nil if the proxy has no stage before authentication. Late is always there.
	Early *Selection `json:"early,omitempty"`
	Late  Selection  `json:"late"`
}

// New returns that of a proxy which is generated now, without its attributes and selections.
func New(d Domain, now time.Time) *Manifest {
	limits := OutageLimits(d, now)
	m := &Manifest{
		Domain: d.Name(), Hash: Hash(d), Rules: rulesHash(Matched(d), limits, outageCost),
		MapsStatuses: true, EndsStray: !NeedsEndsBack(d),
	}
	for _, p := range d.Policies() {
		if since := d.SummarizeOverrides(now, p).Since; p.Endpoint.FailMode == limit.FailOpen && since.After(m.AsOf) {
			m.AsOf = since.UTC()
		}
	}
	if len(limits) <= maxCeilings {
		for _, l := range limits {
			m.Ceilings = append(m.Ceilings, l.Ceiling)
		}
	}
	return m
}

// String encodes the manifest for a header, without any character that means something in Envoy's format strings.
func (m *Manifest) String() string {
	text, _ := json.Marshal(m) // It has only strings, booleans, finite numbers and lists.
	return base64.RawURLEncoding.EncodeToString(text)
}

const (
	// MaxBytes is the longest header value that Envoy accepts in its configuration.
	MaxBytes = 16 << 10
	// MaxItems bounds the work of Compare. A generated manifest has less than a third of it.
	MaxItems = 1024
	// maxCeilings keeps them within a quarter of a manifest.
	maxCeilings = 64
)

// Parse is the inverse of Manifest.String.
func Parse(text string) (*Manifest, error) {
	var m Manifest
	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || json.Unmarshal(raw, &m) != nil || m.Domain == "" ||
		len(m.Attributes)+m.Early.len()+m.Late.len() > MaxItems {
		return nil, errors.New(Header + " is not as ratelimit generate has written it")
	}
	return &m, nil
}

// Matched returns the policies of a domain that have match, per or cost.
func Matched(d Domain) []*policy.Policy {
	return slices.DeleteFunc(d.Policies(), func(p *policy.Policy) bool { return p.Spec == nil })
}

// NeedsCall tells whether a request needs a call because p covers it. An exemption matters only beside another policy.
func NeedsCall(p *policy.Policy) bool { return p.Kind() != policy.Admitting || p.Metadata != nil }

// NeedsEndsBack tells whether a fallback limiter counts something that the end of a request settles. That end must then
// return to the replica which has allowed the request.
func NeedsEndsBack(d Domain) bool { return slices.ContainsFunc(Matched(d), settlesInFallback) }

func settlesInFallback(p *policy.Policy) bool {
	hasSlots := p.IsRunning() || p.Running != nil // A fallback rate does not replace a concurrency limit.
	countsUsage := p.Spec.Cost.IsReported() && !hasFallbackRate(p)
	return p.Endpoint.FailMode == limit.FailOpen && !p.Shadow && (hasSlots || countsUsage)
}

func hasFallbackRate(p *policy.Policy) bool { return p.Endpoint.Fallback.Period != 0 }
