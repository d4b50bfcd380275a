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
	routes, _ := m.routes()
	for _, p := range withKey(providers, "") {
		c.addsClaims = true
		if len(owners) > 0 {
			set(p.Node, envoyconf.PayloadField, parseGenerated(Name))
			c.warn("%v: the JWT provider %s writes its claims to the metadata %s, because payload is that of %s. "+
				"If rules or logs on payload should see both, write payload_in_metadata: payload in %[2]s",
				l, p.Name, Name, owners[0].Name)
			continue
		}
		set(p.Node, envoyconf.PayloadField, parseGenerated(envoyconf.UsualPayload))
		if reader := envoyconf.PayloadReader(own, routes); reader != "" {
			c.warn("%v: %s reads the metadata payload, which the JWT provider %s now writes. "+
				"If it must not see those claims, give %[3]s another payload_in_metadata", l, reader, p.Name)
		}
	}
	c.payloads = keysInOrder(providers)
	for _, p := range providers {
		if i := slices.IndexFunc(withKey(providers, p.Key()), p.Follows); i >= 0 {
			c.warn("%v: in a request with two tokens, the claims of the JWT provider %s replace those of %s, so no "+
				"policy sees these: give each its own payload_in_metadata", l, p.Name, withKey(providers, p.Key())[i].Name)
		}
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
