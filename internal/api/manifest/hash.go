package manifest

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"github.com/honestlimit/ratelimit/internal/policy/fingerprint"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Hash returns a hash of all that the configuration of a proxy depends on in the policies. A proxy that sends it is
// current. One that sends another may be so too, which only its Manifest tells.
func Hash(d Domain) string {
	hash := sha256.New()
	fmt.Fprintln(hash, OutageHash(d))
	for _, p := range Matched(d) {
		s := p.Spec
		fmt.Fprintf(hash, "%s %v %v %v\n", fingerprint.Of(s.Alternatives), s.Attributes(), s.BeforeAuth, NeedsCall(p))
	}
	return short(hash.Sum(nil))
}

// OutageHash returns a hash of the policies as they concern an outage of the service, without their overrides.
func OutageHash(d Domain) string {
	return hashOutageRules(Matched(d), func(p *policy.Policy) string {
		return fingerprint.Of(p.Limits, p.Endpoint.Fallback, outageCost(p.Spec.Cost), p.MinCost, p.MaxCost)
	})
}

// outageCost returns what the hashes have of a cost. No outage rule depends on a price, but deployed proxies carry
// hashes with the prices of a cost that has neither prices, included nor final.
func outageCost(c match.Cost) match.Cost {
	if c.Prices == nil && c.Usage.Included == nil && !c.Usage.Final.IsSet() {
		return c
	}
	return match.Cost{Usage: match.Usage{Attribute: c.Usage.Attribute}, Estimate: c.Estimate}
}

// earlierOutageCost returns what outageCost was before a cost got prices or included. With final, that makes no
// difference.
func earlierOutageCost(c match.Cost) match.Cost {
	c.Prices, c.Usage.Included = nil, nil
	return outageCost(c)
}

// rulesHash returns Manifest.Rules.
func rulesHash(matched []*policy.Policy, limits []OutageLimit, hashed func(match.Cost) match.Cost) string {
	byPolicy := map[*policy.Policy]OutageLimit{}
	for _, l := range limits {
		if len(limits) <= maxCeilings {
			l.Ceiling = Ceiling{}
		}
		byPolicy[l.Policy] = l
	}
	return hashOutageRules(matched, func(p *policy.Policy) string {
		return fingerprint.Of(byPolicy[p].Ceiling, byPolicy[p].IsForAllKeys, hashed(p.Spec.Cost), p.MinCost, p.MaxCost)
	})
}

// hashOutageRules hashes which requests each policy covers in an outage, and the text for how it fails open.
func hashOutageRules(matched []*policy.Policy, failOpen func(*policy.Policy) string) string {
	hash, replacers := sha256.New(), Replacers(matched)
	for _, p := range matched {
		if p.Shadow || p.Kind() == policy.Admitting && len(p.Replaces) == 0 {
			continue
		}
		s := p.Spec
		fmt.Fprintf(hash, "%q %s ", s.ID, fingerprint.Of(s.Alternatives, s.Except, s.Keys, outageKeys(p)))
		fmt.Fprintf(hash, "%v %q ", s.BeforeAuth, p.Replaces)
		fmt.Fprintln(hash, p.Kind() != policy.Admitting, p.Endpoint.FailMode)
		if p.Endpoint.FailMode == limit.FailOpen {
			fmt.Fprintln(hash, failOpen(p))
		}
		// These two marks are all that there will be: see revised.go.
		if hasJSONWildcard(s) {
			fmt.Fprintln(hash, "wildcards for every JSON type")
		}
		if hasRevisedRules(p, replacers[s.ID]) {
			fmt.Fprintln(hash, "second revision")
		}
	}
	return short(hash.Sum(nil))
}

// outageKeys returns the keys of a policy without ignore_case, which changes nothing in a proxy.
func outageKeys(p *policy.Policy) []match.HashedKey {
	keys := p.Spec.HashedKeys()
	for i := range keys {
		keys[i].IgnoreCase = false
	}
	return keys
}

func short(hash []byte) string { return hex.EncodeToString(hash[:5]) }
