package generate

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// notePayloads has each JWT provider write its verified claims to metadata, and notes where.
//
// A provider without a key gets the usual one, on which rules and logs may rely since an earlier run. But if the user
// has given that key to another provider, a rule on it must not start to trust this one, so it gets a key of ours.
func (c *chain) notePayloads(l *listener, m *manager, own []*userFilter) {
	providers := envoyconf.ProvidersOf(own)
	owners := withKey(providers, envoyconf.UsualPayload)
	for _, p := range withKey(providers, "") {
		key := envoyconf.UsualPayload
		if len(owners) > 0 {
			key = Name
			c.warn("%v: the JWT provider %s writes its claims to the metadata %s, because payload is that of %s. "+
				"If rules or logs on payload should see both, write payload_in_metadata: payload in %[2]s",
				l, p.Name, Name, owners[0].Name)
		}
		set(p.Node, envoyconf.PayloadField, parseGenerated(key))
		c.addsClaims = true
		c.warnOfAddedKey(l, m, own, p)
	}
	c.payloads = keysInOrder(providers)
	for _, p := range providers {
		if i := slices.IndexFunc(withKey(providers, p.Key()), p.Follows); i >= 0 {
			c.warn("%v: in a request with two tokens, the claims of the JWT provider %s replace those of %s, so no "+
				"policy sees these: give each its own payload_in_metadata", l, p.Name, withKey(providers, p.Key())[i].Name)
		}
	}
}

// warnOfAddedKey tells what else changes when a provider starts to write its claims.
func (c *chain) warnOfAddedKey(l *listener, m *manager, own []*userFilter, p envoyconf.Provider) {
	routes, _ := m.routes()
	if reader := envoyconf.NamespaceReader(own, routes); reader != "" {
		c.warn("%v: %s reads all metadata of jwt_authn, which now has the claims of the JWT provider %s. If it must not "+
			"see or trust those, let it read only the keys of other providers, or count by a header from claim_to_headers "+
			"in place of jwt_claim", l, reader, p.Name)
	} else if reader := envoyconf.PayloadReader(own, routes); reader != "" && p.Key() != Name {
		c.warn("%v: %s reads the metadata payload, which the JWT provider %s now writes. "+
			"If it must not see those claims, give %[3]s another payload_in_metadata", l, reader, p.Name)
	}
	if isTrue(p.Node, "clear_route_cache") && get(p.Node, "claim_to_headers") == nil {
		c.warn("%v: now that the JWT provider %s writes metadata, its clear_route_cache takes effect, so a request can "+
			"get another route: remove clear_route_cache from %[2]s", l, p.Name)
	}
}

func withKey(providers []envoyconf.Provider, key string) []envoyconf.Provider {
	return filtered(providers, func(p envoyconf.Provider) bool { return p.Key() == key })
}

// keysInOrder returns the keys in which a claim is looked up, in the order of the file. Up to 0.12.0, our key and the
// usual one were one, which had the token that Envoy had verified last. That token goes first, so that it keeps its
// buckets.
func keysInOrder(providers []envoyconf.Provider) (keys []string) {
	ours, owners := withKey(providers, Name), withKey(providers, envoyconf.UsualPayload)
	both := []string{envoyconf.UsualPayload, Name}
	if slices.ContainsFunc(ours, func(p envoyconf.Provider) bool { return slices.ContainsFunc(owners, p.Follows) }) {
		slices.Reverse(both)
	}
	for _, p := range providers {
		switch key := p.Key(); {
		case slices.Contains(keys, key):
		case len(ours) > 0 && slices.Contains(both, key):
			keys = append(keys, both...)
		default:
			keys = append(keys, key)
		}
	}
	return keys
}

// removeOurPayloads takes our key from the providers in a list of filters.
func removeOurPayloads(filters *yaml.Node) {
	for _, p := range withKey(envoyconf.ProvidersOf(describeFilters(filters.Content)), Name) {
		unset(p.Node, envoyconf.PayloadField)
	}
}

// sharedPayloads returns the warnings about a key that an earlier release may have added. It must precede the edit.
func (l *listener) sharedPayloads() (warnings []string) {
	for _, m := range filtered(l.managers, func(m *manager) bool { return m.installations() != nil }) {
		routes, _ := m.routes()
		for _, list := range m.filterLists() {
			if problem := envoyconf.SharedPayload(describeFilters(envoyconf.Items(list)), routes); problem != "" {
				warnings = append(warnings, l.String()+": "+problem+": "+envoyconf.SharedPayloadRemedy)
			}
		}
	}
	return slices.Compact(warnings)
}
