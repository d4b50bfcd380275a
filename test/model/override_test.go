package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // The machine may have no time zone database.
)

func (o override) yaml() string {
	var when, limits []string
	for _, key := range slices.Sorted(maps.Keys(o.when)) {
		values := listOf(each(o.when[key], quoted))
		if o.short && len(o.when[key]) == 1 {
			values = strings.Trim(values, "[]")
		}
		when = append(when, key+": "+values)
	}
	for _, n := range o.limits {
		limits = append(limits, n.name+": "+n.yaml(o.short))
	}
	all := []any{"policy", o.policy, "when", "{" + strings.Join(when, ", ") + "}", "always", o.always}
	if o.always == "" {
		all = append(all, "limits", "{"+strings.Join(limits, ", ")+"}")
	}
	if o.status != 0 {
		all = append(all, "response", fmt.Sprintf("{status: %d}", o.status))
	}
	switch {
	case o.until.IsZero():
	case o.short:
		all = append(all, "until", strings.TrimSuffix(o.until.Format(time.RFC3339Nano), "T00:00:00Z"))
	default:
		all = append(all, "until", o.until.In(time.FixedZone("", 3600)).Format(time.RFC3339Nano))
	}
	return "{" + fields(all...) + "}"
}

func (n numbers) yaml(short bool) string {
	all := []any{"limit", fmt.Sprint(n.size), "time_zone", n.zone, "start_day", n.startDay}
	if n.algorithm == tokenBucket {
		all = []any{"rate", fmt.Sprint(n.rate, "/", n.window()), "burst", n.size}
	}
	if !n.hasMain {
		all = all[2:]
	} else if short && fields(all[2:]...) == "" {
		return fmt.Sprint(all[1])
	}
	return "{" + fields(all...) + "}"
}

// adjustable returns the limits of p that an override can change.
func (p policy) adjustable() []limit {
	limits := filter(p.active(), func(l limit) bool { return !l.isFinal() })
	if p.running.size > 0 {
		limits = append(limits, limit{algorithm: running, name: running})
	}
	return limits
}

// prune removes the overrides whose policy or limits an edit has removed.
func (f *file) prune() {
	f.overrides = filter(f.overrides, func(o override) bool {
		i := slices.IndexFunc(f.policies, func(p policy) bool { return p.id == o.policy })
		return o.policy == "" || i >= 0 && !slices.ContainsFunc(o.limits, func(n numbers) bool {
			return !slices.ContainsFunc(f.policies[i].adjustable(), func(l limit) bool {
				return l.name == n.name && l.algorithm == n.algorithm
			})
		})
	})
}

// clockChanges are the days of 2000 on which daylight saving time began and ended. Sao Paulo changed at midnight, and
// Lord Howe by half an hour.
var clockChanges = map[string][]string{
	"Europe/Berlin": {"03-26", "10-29"}, "America/New_York": {"04-02", "10-29"},
	"America/Sao_Paulo": {"02-27", "10-08"}, "Australia/Lord_Howe": {"03-26", "08-27"},
}

// billingPeriod returns a time zone and a start day, as far as l can have them.
func (g generator) billingPeriod(l limit) (zone string, startDay int64) {
	if l.algorithm == fixedWindow && l.period%day == 0 {
		zone = pick(g, "", "", g.zone, g.zone, pick(g, "UTC", "Asia/Kathmandu", "Pacific/Kiritimati"))
	}
	if l.months > 0 {
		startDay = pick[int64](g, 0, 0, 1, 2, 15, 30, 31, 31)
	}
	return zone, startDay
}

func (g generator) numbers(l limit) numbers {
	n := numbers{limit{name: l.name, algorithm: l.algorithm, size: g.size()}, true}
	n.zone, n.startDay = g.billingPeriod(l)
	switch l.algorithm {
	case running:
		n.size = pick[int64](g, 1, 2, 5)
	case tokenBucket:
		other := g.limit(tokenBucket)
		n.rate, n.period, n.size = other.rate, other.period, oneIn(g, 2, n.size)
		n.hasMain = n.size == 0 || oneIn(g, 2, true)
	default:
		n.hasMain = n.zone == "" && n.startDay == 0 || oneIn(g, 2, true)
	}
	return n
}

func (g generator) override(f *file, now time.Time) override {
	p := pick(g, f.policies...)
	o := override{policy: p.id, when: map[string][]string{}, short: oneIn(g, 2, true)}
	keys, values := p.descriptor, []string{"ab", "ab", "ab", "ac", "cb", "a*"}
	if len(keys) > 1 && keys[0].key == "endpoint_id" {
		keys = keys[1:]
	}
	if p.route != nil && (!g.describes || slices.ContainsFunc(p.route.keys, func(k key) bool { return k.kind == fromAddress })) {
		values = append(slices.Clone(addresses), "ab")
	}
	if p.route != nil {
		values = append(values, "AB", "Ab", pick(g, "", "", " "))
	}
	for range 2 {
		o.when[pick(g, keys...).key] = []string{pick(g, values...), pick(g, values...)}[:pick(g, 0, 1, 1, 1, 2, 2, 2, 2)]
	}
	o.until = oneIn(g, 3, now, now.Add(time.Second), now.Add(g.pause().pause), now.Add(day).Truncate(day))
	for _, l := range p.adjustable() {
		o.limits = append(o.limits, g.numbers(l))
	}
	if len(o.limits) == 0 || oneIn(g, 3, true) {
		o.policy, o.limits, o.always = pick(g, p.id, p.id, ""), nil, pick(g, "admit", "admit", "deny")
	} else if oneIn(g, 2, true) {
		o.limits = []numbers{pick(g, o.limits...)}
	}
	if o.always != "admit" {
		o.status = oneIn[int64](g, 3, 402, 403, 429)
	}
	return o
}

// editOverrides adds or removes an override.
func (g generator) editOverrides(f *file, now time.Time) {
	if i := g.IntN(len(f.overrides) + 1); i < len(f.overrides) && oneIn(g, 2, true) {
		f.overrides = slices.Delete(f.overrides, i, i+1)
	} else {
		f.overrides = slices.Insert(f.overrides, i, g.override(f, now))
	}
}
