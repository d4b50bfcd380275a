package lookup

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/match"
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

// UncheckedAddresses returns a sentence for each entry that should be a client's address in p, but is a range of
// several clients, or no address at all.
func UncheckedAddresses(p *policy.Policy, entries []policy.Entry) (sentences []string) {
	for _, k := range addressKeys(p) {
		value := policy.ValueOf(entries, k.Name)
		var what string
		switch {
		case k.Prefixes.IsSeveral(value):
			what = "the buckets of the addresses in " + value
		case value != "" && value != match.MissingValue && !isAddressOrRange(k.Normalize(value)):
			what = "the bucket of any client, because " + value + " is not an address"
		default:
			continue
		}
		sentences = append(sentences, fmt.Sprintf("%s. This bucket of %s counts only descriptors with that very text. "+
			"For a client, give one address as %s", what, p.Endpoint.ID, k.Name))
	}
	return sentences
}

func isAddressOrRange(text string) bool {
	_, addressErr := netip.ParseAddr(text)
	_, rangeErr := netip.ParsePrefix(text)
	return addressErr == nil || rangeErr == nil
}
