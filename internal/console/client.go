package console

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/lookup"
	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// coverClient returns the policies that count by the given keys or by none, and sentences about the other policies.
func coverClient(domain *policy.Domain, given keys) (covered []evaluator.Coverage, unchecked []string) {
	var needs []string
	needing, fits := map[string][]string{}, false
	need := func(key, user string) {
		if needing[key] == nil {
			needs = append(needs, key)
		}
		needing[key] = append(needing[key], user)
	}
	add := func(entries []policy.Entry, isWanted func(*policy.Policy) bool) {
		for _, r := range evaluator.Lookup(domain, slices.Clone(entries)) {
			if isWanted(r.Policy) {
				covered = append(covered, evaluator.Coverage{Rule: r, Entries: entries})
			}
		}
	}
	for _, p := range domain.Policies() {
		entries, lacking, hasOwnBucket := given.descriptorFor(p)
		for _, key := range lacking {
			need(key, p.Endpoint.ID)
		}
		if entries != nil && (hasOwnBucket || p.Kind() == policy.Counting) {
			isThis := func(found *policy.Policy) bool { return found == p }
			if ofClient := lookup.WithAddresses(p, entries); ofClient != nil {
				add(ofClient, isThis)
			}
			add(entries, isThis)
			unchecked = append(unchecked, lookup.UncheckedAddresses(p, entries)...)
			fits = fits || hasOwnBucket
		}
	}
	var listed []policy.Entry
	for _, k := range domain.Index().Listed() {
		if value := given.valueFor(k.Name, k.Source == match.ClientAddress); value != "" {
			listed = append(listed, policy.Entry{Key: k.Name, Value: value})
		} else {
			need(k.Name, "allowlists and denylists")
		}
	}
	if !fits { // The shared limits alone would look like an answer to a misspelt key.
		covered = nil
	}
	if r := evaluator.Lookup(domain, listed); len(r) > 0 && r[0].Listed() == policy.Deny {
		add(listed, func(p *policy.Policy) bool { return p.Endpoint.ID == policy.OverrideID })
	}
	for _, key := range needs[:min(len(needs), listRows)] {
		users := needing[key]
		if more := len(users) - listRows; more > 0 {
			users = append(users[:listRows], fmt.Sprintf("%d more", more))
		}
		unchecked = append(unchecked,
			fmt.Sprintf("what depends on %s in %s. Add %[1]s=VALUE, and write every key so", key, strings.Join(users, ", ")))
	}
	return covered, unchecked
}

// descriptorFor returns the client's descriptor in p, and the keys that are not given. The descriptor is nil if one of
// those names the bucket.
func (k keys) descriptorFor(p *policy.Policy) (entries []policy.Entry, lacking []string, hasOwnBucket bool) {
	entries, open := entriesOf(p)
	isComplete := true
	for i, m := range p.Pattern {
		isOpen := slices.Contains(open, i)
		value := policy.ValueOf(k, m.Key())
		if isOpen && len(open) == 1 {
			value = k.valueFor(m.Key(), m.Key() == "remote_address" || p.Spec != nil && p.Spec.HasKey(match.ClientAddress))
		}
		switch {
		case value != "":
			entries[i].Value, hasOwnBucket = value, hasOwnBucket || m.Key() != policy.RouteKey
		case isOpen:
			lacking, isComplete = append(lacking, m.Key()), false
		case m.Shared() && p.Spec != nil:
			lacking, entries[i].Value = append(lacking, m.Key()), policy.MissingValue
		}
	}
	if !isComplete {
		return nil, lacking, false
	}
	return entries, lacking, hasOwnBucket
}

// valueFor returns the value of a key. A value without a key stands for every key of its kind: addresses, or others.
func (k keys) valueFor(key string, isAddress bool) string {
	if len(k) > 1 && !strings.HasSuffix(k[0].Value, "=") { // Base64 can end so.
		return policy.ValueOf(k, key)
	}
	address, _, _ := strings.Cut(k[0].Value, "/") // It can be a network.
	if _, err := netip.ParseAddr(address); isAddress == (err == nil) {
		return k[0].Value
	}
	return ""
}
