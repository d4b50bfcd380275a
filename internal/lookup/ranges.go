package lookup

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A caller that sends a range in a descriptor is counted under that text. Requests from the addresses in the range can
// be counted under other names, and a person who types a range can mean either.

// addressKeys returns the keys of p, which can be nil, that put a client's address into the name of a bucket.
func addressKeys(p *policy.Policy) (keys []match.Key) {
	if p == nil || p.Spec == nil {
		return nil
	}
	for _, k := range p.Spec.Keys {
		if k.Source == match.ClientAddress && !k.Shared {
			keys = append(keys, k)
		}
	}
	return keys
}

// WithAddresses returns the descriptor that a client's requests have in p, if the entries write that client as a range
// which names another bucket, such as 192.0.2.7/32. Otherwise it returns nil.
func WithAddresses(p *policy.Policy, entries []policy.Entry) []policy.Entry {
	out := slices.Clone(entries)
	for _, k := range addressKeys(p) {
		value := policy.ValueOf(entries, k.Name)
		given, err := netip.ParsePrefix(value)
		if err != nil || k.Prefixes.IsSeveral(value) {
			continue
		}
		if address := given.Addr().String(); k.Normalize(address) != k.Normalize(value) {
			out[slices.Index(entries, policy.Entry{Key: k.Name, Value: value})].Value = address
		}
	}
	if slices.Equal(out, entries) {
		return nil
	}
	return out
}

// UncheckedRanges returns a sentence for each entry that is a range whose addresses have several buckets in p.
func UncheckedRanges(p *policy.Policy, entries []policy.Entry) (sentences []string) {
	for _, k := range addressKeys(p) {
		if value := policy.ValueOf(entries, k.Name); k.Prefixes.IsSeveral(value) {
			sentences = append(sentences, fmt.Sprintf("the buckets of the addresses in %s. The bucket of this range counts "+
				"only in descriptors of %s that name it. For a client, give one address as %s", value, p.Endpoint.ID, k.Name))
		}
	}
	return sentences
}
