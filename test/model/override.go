package model

import (
	"cmp"
	"math/big"
	"net/netip"
	"slices"
	"time"
)

// override is an entry of overrides in a policy file. The limit that Envoy sends is part of an item.
type override struct {
	policy string
	when   map[string][]string
	limits []numbers
	always string
	status int64 // of response
	until  time.Time
	short  bool // Values, numbers and dates are written in their short form where they have one.
}

// numbers are what an override sets of the limit with the same name.
type numbers struct {
	limit
	hasMain bool // It sets the rate of a token bucket, or the size of another limit. Both can be 0.
}

// behindNAT64 has the IPv4 addresses by which an override can name some clients too.
var behindNAT64 = map[string]string{"64:ff9b::c000:201": "192.0.2.1", "64:ff9b::c000:203": "192.0.2.3"}

// ignoresCase tells whether o compares a key of a descriptor in any case. The policy from which the descriptor is
// derived decides that. For a denylist that names no policy, so does each policy of the platform.
func (f file) ignoresCase(o override, descriptor []entry, name string) bool {
	return slices.ContainsFunc(f.policies, func(p policy) bool {
		isFolded := func(k key) bool { return k.name == name && k.ignoresCase }
		return p.route != nil && slices.ContainsFunc(p.route.keys, isFolded) &&
			(p.rank(descriptor) != nil || o.policy == "" && o.always == "deny" && p.route.team == nil)
	})
}

// lowersValues tells whether the values of o for a key also count in lower case, because each policy that o is checked
// against reads that key from the path or the host. Those are the policy that it names, or else those of the platform,
// or else the team's policy from which the descriptor is derived.
func (f file) lowersValues(o override, descriptor []entry, name string) bool {
	withKey := filter(f.policies, func(p policy) bool {
		return (o.policy == "" || o.policy == p.id) &&
			slices.ContainsFunc(p.descriptor, func(e entry) bool { return e.key == name })
	})
	readers := filter(withKey, func(p policy) bool { return p.route == nil || p.route.team == nil })
	if len(readers) == 0 {
		readers = filter(withKey, func(p policy) bool { return o.policy != "" || p.rank(descriptor) != nil })
	}
	isLowered := func(k key) bool { return k.name == name && (k.kind == fromPath || k.kind == fromHost) }
	keepsCase := func(p policy) bool { return p.route == nil || !slices.ContainsFunc(p.route.keys, isLowered) }
	return len(readers) > 0 && !slices.ContainsFunc(readers, keepsCase)
}

// matchesMissing tells whether "" in when can match a descriptor. For a key of per, that needs if_missing: share.
func (f file) matchesMissing(descriptor []entry, name string) bool {
	isUnshared := func(k key) bool { return k.name == name && k.ifMissing != "share" }
	return !slices.ContainsFunc(f.policies, func(p policy) bool {
		return p.route != nil && p.rank(descriptor) != nil && slices.ContainsFunc(p.route.keys, isUnshared)
	})
}

func (m *model) matches(o override, descriptor []entry) bool {
	for key, values := range o.when {
		if !slices.ContainsFunc(descriptor, func(e entry) bool {
			if e.value == "" && !m.file.matchesMissing(descriptor, key) {
				return false
			}
			ipv4 := entry{value: cmp.Or(behindNAT64[e.value], e.value)}
			isIn := func(value string) bool {
				return e.isIn(value) || folded(value) == folded(e.value) && m.file.ignoresCase(o, descriptor, key) ||
					folded(value) == e.value && m.file.lowersValues(o, descriptor, key)
			}
			return e.key == key && (slices.ContainsFunc(values, isIn) || slices.ContainsFunc(values, ipv4.isIn))
		}) {
			return false
		}
	}
	return o.until.IsZero() || m.now.Before(o.until)
}

// isIn tells whether e has a value of when: the same text, the same address, or an address in the range.
func (e entry) isIn(value string) bool {
	address, _ := netip.ParseAddr(e.value)
	if withPort, err := netip.ParseAddrPort(e.value); err == nil {
		address = withPort.Addr()
	}
	addresses, _ := netip.ParsePrefix(value)
	return e.value == value || address.Unmap().String() == value || addresses.Contains(address.Unmap())
}

// overridesOf returns the overrides that name a policy, or none if id is empty, and match a descriptor.
func (m *model) overridesOf(id string, it item) []override {
	return filter(m.file.overrides, func(o override) bool { return o.policy == id && m.matches(o, it.entries) })
}

// lists tells whether one of overridesOf has this fixed answer.
func (m *model) lists(answer, id string, it item) bool {
	return slices.ContainsFunc(m.overridesOf(id, it), func(o override) bool { return o.always == answer })
}

func (it item) isBeforeAuth() bool {
	return it.isWholeRequest || it.route != nil && it.route.beforeAuth == "true"
}

// listed returns "admit", "deny" or "" for the bucket that a descriptor of a call has in p.
func (m *model) listed(p policy, of item, items []item) string {
	if !slices.ContainsFunc(m.file.overrides, func(o override) bool { return o.always != "" }) {
		return ""
	}
	admitsCall, admitsAll, isZero := false, true, false
	for _, it := range items {
		isKnownInTime := it.isBeforeAuth() || !of.isBeforeAuth()
		admitsCall = admitsCall || m.lists("admit", "", it) && !it.isUnsure && isKnownInTime
		if !slices.ContainsFunc(m.match(it), func(o policy) bool { return o.id == p.id }) {
			continue
		}
		c := m.claim(p, it)
		if c.name != m.claim(p, of).name {
			continue
		}
		if m.lists("deny", p.id, it) || m.lists("deny", "", it) {
			return "deny"
		}
		admitsAll = admitsAll && (m.lists("admit", p.id, it) || m.lists("admit", "", it))
		for _, c := range c.split(it, false, false) {
			isZero = isZero || slices.ContainsFunc(c.held, func(l limit) bool { return l.size == 0 })
		}
	}
	if (admitsCall || admitsAll) && !isZero {
		return "admit"
	}
	return ""
}

// statusOfDenylist returns the status that a denylist sets for a bucket of p, or 0. Any descriptor of the bucket can be
// on the list, also a refund.
func (m *model) statusOfDenylist(p policy, bucket string, items []item) (status int64) {
	for _, it := range items {
		isOfPolicy := slices.ContainsFunc(m.match(it), func(o policy) bool { return o.id == p.id })
		if status != 0 || !isOfPolicy || m.claim(p, it).name != bucket {
			continue
		}
		for _, o := range m.file.overrides {
			if o.always == "deny" && (o.policy == "" || o.policy == p.id) && m.matches(o, it.entries) {
				status = cmp.Or(o.status, status)
			}
		}
	}
	return status
}

// denials returns a claim that never fits for each denylist that a call is on, also those of replaced policies.
func (m *model) denials(items []item) (claims []*claim) {
	for _, it := range filter(items, func(it item) bool { return it.action == request || it.action == report }) {
		for _, p := range append(m.match(it), policy{}) {
			if m.lists("deny", p.id, it) || m.lists("deny", "", it) {
				for _, o := range m.file.overrides {
					if o.always == "deny" && (o.policy == "" || o.policy == p.id) && m.matches(o, it.entries) {
						p.status = cmp.Or(o.status, p.status)
					}
				}
				p = policy{always: "deny", shadow: p.shadow, body: p.body, status: p.status, link: p.link}
				claims = append(claims, &claim{policy: p, name: "denylist", held: p.active(), requests: 1, asks: true})
			}
		}
	}
	return claims
}

// set puts the numbers of an override into the limits of c.
func (c *claim) set(n numbers) {
	if n.name == running {
		c.running.size = n.size
		return
	}
	i := slices.IndexFunc(c.held, func(l limit) bool { return l.name == n.name })
	l := &c.held[i]
	l.zone, l.startDay = cmp.Or(n.zone, l.zone), cmp.Or(n.startDay, l.startDay)
	switch {
	case l.algorithm == tokenBucket:
		if n.hasMain {
			l.rate, l.period, l.size = n.rate, n.period, c.active()[i].burstFor(n.limit)
		}
		if l.rate > 0 {
			l.size = cmp.Or(n.size, l.size)
		}
	case n.hasMain:
		l.size = n.size
	}
}

// burstFor returns the burst that the token bucket l of a policy has with the rate of other.
func (l limit) burstFor(other limit) int64 {
	before, after := l.regained(time.Second), other.regained(time.Second)
	if l.size == ceil(before) {
		return ceil(after)
	}
	return min(ceil(after.Mul(after, new(big.Rat).Quo(whole(l.size), before))), maxLimit)
}
