package model

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// teamsID is that of the one policy which can be a team's.
const teamsID = "s.a"

var ids = []string{"p", "q", "r", teamsID}

// fields writes names and values in YAML's flow style, without the zero values.
func fields(pairs ...any) string {
	var written []string
	for pair := range slices.Chunk(pairs, 2) {
		if !slices.Contains([]any{"", "[]", `""`, false, int64(0)}, pair[1]) {
			written = append(written, fmt.Sprint(pair[0], ": ", pair[1]))
		}
	}
	return strings.Join(written, ", ")
}

func (f file) yaml() string {
	text, teams, ofTeam := ", policies: [", "", ""
	for _, p := range f.policies {
		if p.isOfTeam() {
			teams = "[{directory: s, if_invalid: deny, match: " + p.route.team.yaml() + "}]"
			ofTeam = teamFile + "{policies: [" + p.yaml() + "]}"
		} else {
			text += "\n  " + p.yaml() + ","
		}
	}
	// This changes no count, but the answer while the store is down. So it must not depend on shadow policies.
	counting := filter(f.policies, func(p policy) bool { return !p.shadow && p.always == "" })
	deny := [...]string{"", "over_limit"}[len(counting)%2]
	text = "{" + fields("domain", "model", "deny", deny, "shard_by", "["+f.shardBy+"]", "teams", teams) + text
	if len(f.overrides) > 0 {
		text += fmt.Sprintf("], override_count: %d, overrides: [", len(f.overrides))
	}
	for _, o := range f.overrides {
		text += "\n  " + o.yaml() + ","
	}
	return text + "]}" + ofTeam
}

func (p policy) isOfTeam() bool { return p.route != nil && p.route.team != nil }

func (p policy) yaml() string {
	var entries, limits []string
	for _, e := range p.descriptor {
		entries = append(entries, "{"+fields("key", e.key, "value", `"`+e.value+`"`, "shared", e.shared)+"}")
	}
	all := []any{"endpoint_id", p.id, "descriptor", "[" + strings.Join(entries, ", ") + "]", "always", p.always}
	add := func(wanted bool, name string, value any) {
		if wanted {
			all = append(all, name, value)
		}
	}
	if r := p.route; r != nil {
		all = slices.Replace(all, 2, 4, r.fields(p.descriptor)...)
	}
	for _, l := range p.limits {
		limits = append(limits, "{"+fields("name", l.name, l.algorithm, l.yaml(), "counts", l.counts)+"}")
		add(!p.list, l.algorithm, l.yaml())
	}
	add(p.list, "limits", "["+strings.Join(limits, ", ")+"]")
	add(p.running.size > 0, running, p.running.yaml())
	add(p.always == "", "fail_mode", map[bool]string{false: "fail_closed", true: "fail_open"}[p.failOpen])
	add(p.fallback > 0 && !p.micro, "fallback_rate_per_process", fmt.Sprint(p.fallback, "/s"))
	add(p.micro, "fallback_rate_per_process_micro", p.fallback*1e6)
	add(p.metadata, "metadata", fmt.Sprintf("{first: %s, all: {%[1]s: true}}", p.id))
	add(p.blockFor > 0, "block_for", limit{period: p.blockFor}.window())
	add(p.maxDelay > 0, "max_delay", limit{period: p.maxDelay}.window())
	response := []any{"body", fmt.Sprintf("%q", p.body), "headers", p.headers, "status", p.status}
	if p.jitter > 0 {
		response = append(response, "jitter", limit{period: p.jitter}.window())
	}
	if p.link != "" {
		response = append(response, "add_headers", "{link: "+p.link+"}")
	}
	add(fields(response...) != "", "response", "{"+fields(response...)+"}")
	if p.minCost != nil {
		add(true, "min_cost", fmt.Sprint(*p.minCost))
	}
	return "{" + fields(append(all, "policy_version", p.version, "charge", p.charge, "max_cost", p.maxCost, "shadow", p.shadow,
		"quota", p.quota, "quota_by", "["+p.quotaBy+"]", "replaces", "["+p.replaces+"]")...) + "}"
}

func (l limit) yaml() string {
	all := []any{"limit", fmt.Sprint(l.size), "window", l.window(), "starts", l.starts, "start_day", l.startDay, "time_zone", l.zone}
	switch {
	case l.algorithm == running:
		all[2] = "for_at_most"
	case l.algorithm == tokenBucket:
		all = []any{"rate", fmt.Sprint(l.rate, "/", l.window()), "burst", l.size}
		if l.micro {
			all[2], all[3] = "capacity_micro", l.size*1e6
		}
		if l.micro && l.period == time.Second && l.rate > 0 {
			all[0], all[1] = "refill_rate_micro_per_sec", l.rate*1e6
		}
	case l.micro && l.months == 0:
		all[2], all[3] = "window_size_micro", l.period.Microseconds()
	}
	return "{" + fields(all...) + "}"
}

func (f file) isValid() bool {
	_, err := parse(f.yaml())
	if i := slices.IndexFunc(f.policies, policy.isOfTeam); err == nil && i >= 0 {
		// The model has only files that would also be valid without the team, and no lists for the whole call in those.
		flat := f.clone()
		flat.policies[i].route.team = nil
		return flat.isValid() && !slices.ContainsFunc(f.overrides, func(o override) bool { return o.policy == "" })
	}
	return err == nil && len(f.policies) > 0
}

func (f file) clone() *file {
	f.policies, f.overrides = slices.Clone(f.policies), slices.Clone(f.overrides)
	for i := range f.policies {
		f.policies[i].limits = slices.Clone(f.policies[i].limits)
		if r := f.policies[i].route; r != nil {
			f.policies[i].route = new(*r)
		}
	}
	return &f
}

// remove removes policies, and their IDs from replaces.
func (f *file) remove(unwanted func(policy) bool) {
	f.policies = slices.DeleteFunc(f.policies, unwanted)
	for i, p := range f.policies {
		if !slices.ContainsFunc(f.policies, func(o policy) bool { return o.id == p.replaces }) {
			f.policies[i].replaces = ""
		}
	}
}

// generator draws from few values, so that descriptors share buckets and limits run out. The parser decides which of
// its files are valid.
type generator struct {
	*rand.Rand
	patterns  map[string][]entry // by endpoint ID
	roomy     bool               // All limits are large enough for prefetching.
	billing   bool               // Most limits follow the calendar, and pauses are long.
	describes bool               // Most policies have match or per, and Envoy describes most requests.
	sources   []source           // that most keys and conditions read, and most requests vary
	zone      string             // of most limits that have one
}

func pick[T any](g generator, from ...T) T { return from[g.IntN(len(from))] }

// oneIn returns one of the values once in n times, and otherwise the zero value.
func oneIn[T any](g generator, n int, from ...T) (value T) {
	if g.IntN(n) == 0 {
		return pick(g, from...)
	}
	return value
}

func (g generator) size() int64 {
	switch n := g.IntN(40); {
	case n == 0:
		return 0
	case n < 4:
		return pick[int64](g, 2_000_000, 1e9, maxLimit)
	case n < 10 || g.roomy:
		return pick[int64](g, 100, 500, 1000, 5000)
	}
	return pick[int64](g, 1, 2, 3, 5, 10, 20)
}

func (g generator) limit(algorithm string) limit {
	l := limit{algorithm: algorithm, size: g.size(), micro: oneIn(g, 5, true)}
	l.period = pick(g, time.Second, time.Second, time.Minute, time.Hour, day)
	if g.billing {
		l.period = day
	}
	switch {
	case algorithm == tokenBucket:
		l.rate, l.size = min(g.size(), 1e6), pick(g, 0, l.size, l.size, l.size)
	case algorithm == fixedWindow && oneIn(g, 6, true):
		l.period, l.starts = 7*day, oneIn(g, 2, "sunday")
	case algorithm == fixedWindow && (oneIn(g, 5, true) || g.billing && oneIn(g, 3, true)):
		if l.months = pick(g, 1, 3); l.months > 1 {
			l.starts = oneIn(g, 2, "february")
		}
		l.period = time.Duration(l.months) * 30 * day
	case oneIn(g, 4, true):
		l.period = pick(g, 250*time.Millisecond, 7*time.Second, 90*time.Second)
	}
	l.zone, l.startDay = g.billingPeriod(l)
	return l
}

func (g generator) algorithm() string {
	if g.billing && g.IntN(4) > 0 {
		return fixedWindow
	}
	return pick(g, tokenBucket, slidingWindow, fixedWindow)
}

func (g generator) listed() limit {
	l := g.limit(g.algorithm())
	l.name, l.counts = oneIn(g, 2, "one", "two", "three"), oneIn(g, 3, "cost", "requests", "requests")
	return l
}

func (g generator) slots() limit {
	return limit{algorithm: running, size: pick[int64](g, 1, 2, 3, 10), period: pick(g, time.Second, time.Minute, day)}
}

func (g generator) pattern() (pattern []entry) {
	for _, key := range pick(g, []string{"tenant"}, []string{"tenant"}, []string{"model"}, []string{"model", "tenant"}) {
		e := entry{key: key, value: oneIn(g, 2, "ab", "a*", "*b")}
		e.shared = e.value != "ab" && oneIn(g, 5, true)
		pattern = append(pattern, e)
	}
	return pattern
}

// drawPatterns gives each endpoint ID a descriptor: a written one, a derived one, or a more specific one than that.
func (g generator) drawPatterns() {
	var derived [][]entry
	for _, id := range ids {
		switch {
		case len(derived) > 0 && oneIn(g, 5, true):
			specific := slices.Clone(pick(g, derived...))
			if last := &specific[len(specific)-1]; last.value == "" {
				last.value, last.shared = pick(g, "ab", "ab", "a*", "192.0.2.1", "(missing)"), false
			}
			g.patterns[id] = specific
		case g.describes || oneIn(g, 4, true):
			g.patterns[id] = []entry{{key: "endpoint_id", value: id}}
			for _, name := range pick(g, nil, []string{"tenant"}, []string{"tenant"}, []string{"tenant"}, []string{"model", "tenant"}) {
				g.patterns[id] = append(g.patterns[id], entry{key: name, shared: oneIn(g, 5, true)})
			}
			derived = append(derived, g.patterns[id])
		default:
			g.patterns[id] = g.pattern()
		}
	}
}

// policy returns a policy whose descriptor is written or derived.
func (g generator) policy(id string) policy {
	p := g.written(id)
	if p.descriptor[0].value != id {
		return p
	}
	if len(p.limits) > 0 && oneIn(g, 5, true) {
		return g.delaying(p)
	}
	if p.route = g.route(p); p.route.cost.isReported() {
		p.charge = oneIn(g, 2, afterResponse) // The cost implies it.
	}
	return p
}

// delaying gives p a route and max_delay, without the fields that cannot be combined with that.
func (g generator) delaying(p policy) policy {
	l := g.limit(tokenBucket)
	if l.period = pick(g, time.Second, time.Second, time.Second, time.Minute); p.list {
		l.name, l.counts = oneIn(g, 2, "one"), oneIn(g, 2, "cost")
	}
	p.limits, p.running, p.quota, p.quotaBy, p.charge = []limit{l}, limit{}, false, "", oneIn(g, 2, ifAdmitted)
	p.route, p.maxDelay = g.route(p), g.maxDelay()
	p.route.beforeAuth, p.route.cost.hasRefund = oneIn(g, 2, "false"), false
	return p
}

func (g generator) maxDelay() time.Duration {
	return pick(g, 250*time.Millisecond, time.Second, 2*time.Second, 20*time.Second)
}

func (g generator) written(id string) policy {
	p := policy{
		id: id, descriptor: g.patterns[id], version: oneIn[int64](g, 5, 1, 2), shadow: oneIn(g, 5, true),
		quota: oneIn(g, 3, true), replaces: oneIn(g, 4, ids...), metadata: oneIn(g, 3, true), always: oneIn(g, 10, "admit", "admit", "deny"),
	}
	if p.quota {
		p.quotaBy = oneIn(g, 2, p.descriptor...).key
	}
	if p.always != "admit" {
		p.body, p.headers = oneIn(g, 3, `{"by": "`+id+`"}`, "denied by "+id), oneIn(g, 5, "false", "false", "true")
		p.status, p.jitter, p.link = oneIn[int64](g, 4, 401, 402, 403, 429), oneIn(g, 8, 3*time.Second), oneIn(g, 4, "/"+id)
	}
	if p.always != "" {
		return p
	}
	p.failOpen = oneIn(g, 2, true)
	if oneIn(g, 3, true) {
		p.running = g.slots()
		if oneIn(g, 3, true) {
			return p
		}
	}
	p.limits = []limit{g.limit(g.algorithm())}
	if p.list = oneIn(g, 2, true); p.list {
		p.limits = []limit{g.listed(), g.listed(), g.listed()}[:pick(g, 1, 2, 2, 3)]
	}
	if p.failOpen {
		p.fallback, p.micro = oneIn[int64](g, 2, 1, 5), oneIn(g, 2, true)
	}
	p.charge, p.maxCost = oneIn(g, 2, ifAdmitted, always, afterResponse, afterResponse, whereDenied), oneIn[int64](g, 4, 1, 3, 50)
	if g.describes && oneIn(g, 4, true) {
		p.charge = afterResponse
	}
	if !p.quota {
		p.blockFor = oneIn(g, 3, 500*time.Millisecond, 5*time.Second, time.Hour)
	}
	if p.charge != afterResponse {
		p.minCost = oneIn(g, 3, new(int64(0)), new(int64(0)), new(int64(2)))
	}
	return p
}

// change returns f after a change that leaves it valid, or f itself if a few attempts find none.
func change(f *file, edit func(*file)) *file {
	for i := 0; i < 4 || len(f.policies) == 0; i++ {
		next := f.clone()
		edit(next)
		if next.prune(); next.isValid() {
			return next
		}
	}
	return f
}

func (g generator) add(f *file) {
	id := pick(g, ids...)
	f.policies = append(filter(f.policies, func(p policy) bool { return p.id != id }), g.policy(id))
}

func (g generator) edit(f *file) {
	p := &f.policies[g.IntN(len(f.policies))]
	if len(p.limits) == 0 {
		*p = g.policy(p.id)
		return
	}
	i, id := g.IntN(len(p.limits)), p.id
	l, other := &p.limits[i], g.limit(p.limits[i].algorithm)
	other.name, other.counts = l.name, l.counts
	pick(g,
		func() { g.add(f) },
		func() { f.remove(func(o policy) bool { return o.id == id }) },
		func() { q := g.policy(id); q.limits, q.list = p.limits, p.list; *p = q },
		func() { p.shadow = !p.shadow },
		func() { p.route = g.policy(id).route },
		func() { p.blockFor = pick(g, 0, time.Second, time.Minute) },
		func() { p.maxDelay = pick(g, 0, g.maxDelay()) },
		func() { p.running = g.slots() },
		func() { p.list, p.limits = true, slices.Insert(p.limits, g.IntN(len(p.limits)+1), g.listed()) },
		func() { p.limits = slices.Delete(p.limits, i, i+1) },
		func() { slices.Reverse(p.limits) },
		func() { l.size = other.size },
		func() { other.size = l.size; *l = other },
		func() { *l = other },
		func() { l.zone, l.startDay = g.billingPeriod(*l) },
		func() { p.list, *l = true, g.listed() },
		func() { p.list, l.name = true, g.listed().name },
		func() { p.list, l.counts = true, g.listed().counts },
	)()
}

// descriptors returns those of one of Envoy's routes.
func (g generator) descriptors(f *file) (items []item) {
	for range pick(g, 1, 1, 2, 2, 3) {
		it := item{action: request, amount: 1}
		p := pick(g, f.policies...)
		if p.descriptor[0].key == "endpoint_id" {
			it.entries = []entry{p.descriptor[0]}
			for _, e := range p.descriptor[1:] {
				value := pick(g, append(slices.Clone(clients), "", "ab", "ab", "ab", "AB", "aB")...)
				it.entries = append(it.entries, entry{key: e.key, value: value})
			}
			items = append(items, it)
			continue
		}
		for _, e := range p.descriptor {
			it.entries = append(it.entries, entry{key: e.key, value: pick(g, "ab", "ab", "ab", "ab", "ac", "cb")})
		}
		if oneIn(g, 10, true) {
			it.override = limit{size: g.size(), period: pick(g, time.Second, time.Minute, time.Hour, day)}
		}
		items = append(items, it)
	}
	return items
}

// end returns the stream-done call of a request: a report or a refund for some descriptors, and usually the releases.
// For a described request, it is the call with the receipt of one stage.
func (g generator) end(f *file, start call) step {
	k := call{request: start.request, replica: g.IntN(2), ended: true}
	if start.http != nil {
		k.stage, k.response = start.stage, g.response()
		return step{call: k}
	}
	for _, it := range start.items {
		it.action, it.amount = oneIn(g, 2, refund), pick(g, 0, 0, 1, 1, 2, 3, 7, g.size())
		if slices.ContainsFunc(f.match(it.entries), func(p policy) bool { return p.charge == afterResponse }) && g.IntN(8) > 0 {
			it.action = report
		}
		if it.action != "" {
			k.items = append(k.items, it)
		}
		if g.IntN(8) > 0 {
			k.items = append(k.items, item{action: release, entries: it.entries, override: it.override})
		}
	}
	g.Shuffle(len(k.items), func(i, j int) { k.items[i], k.items[j] = k.items[j], k.items[i] })
	return step{call: k}
}

func (g generator) pause() step {
	unit := pick(g, time.Millisecond, 10*time.Millisecond, 50*time.Millisecond, 250*time.Millisecond, time.Second, time.Second,
		pick(g, 20*time.Second, time.Minute), pick(g, time.Hour, day, 10*day))
	if g.billing {
		unit = pick(g, unit, time.Hour, 6*time.Hour, 12*time.Hour)
	}
	return step{pause: pick(g, unit, unit-time.Microsecond, time.Duration(g.Int64N(3*unit.Microseconds()))*time.Microsecond)}
}

// firstPause leads a history of billing periods to the day before a clock change or the end of a short month.
func (g generator) firstPause() step {
	if !g.billing {
		return g.pause()
	}
	date := pick(g, append([]string{pick(g, "02-29", "04-30")}, clockChanges[g.zone]...)...)
	return step{pause: must(time.Parse(time.DateOnly, "2000-"+date)).Sub(history{}.end()) - day}
}

// generate returns the history of a seed, which has about 100 steps.
func generate(seed uint64) history {
	g := generator{Rand: rand.New(rand.NewPCG(seed, 0)), patterns: map[string][]entry{}}
	g.roomy, g.billing, g.zone = oneIn(g, 4, true), oneIn(g, 6, true), pick(g, slices.Sorted(maps.Keys(clockChanges))...)
	overrides := oneIn(g, 2, 1, 2, 4, 6)
	g.describes = seed%2 == 0
	g.sources = []source{pick(g, headerA, headerA, parameter), pick(g, sources...)}
	g.drawPatterns()
	f := &file{}
	for range 1 + g.IntN(5) {
		f = change(f, g.add)
	}
	for g.describes && len(f.policies) < 3 && g.IntN(8) > 0 { // Most of them cover only some requests.
		f = change(f, g.add)
	}
	if oneIn(g, 4, true) {
		f = change(f, func(f *file) { f.policies[0].replaces = pick(g, f.policies...).id })
	}
	f = change(f, func(f *file) { f.shardBy = oneIn(g, 4, "tenant") })
	h := history{{}, g.firstPause()}
	for range overrides {
		f = change(f, func(f *file) { f.overrides = append(f.overrides, g.override(f, h.end())) })
	}
	h[0].load = f
	routes := [][]item{g.descriptors(f), g.descriptors(f), g.descriptors(f)}
	usual := g.usualRequest()
	var open []call
	start := func(route []item, replica int, costs ...int64) {
		if g.describes && g.IntN(8) > 0 {
			for _, k := range g.stages(f, call{request: len(h), replica: replica, http: g.varied(usual)}) {
				h, open = append(h, step{call: k}), append(open, k)
			}
			return
		}
		k := call{request: len(h), replica: replica, items: slices.Clone(route)}
		for i := range k.items {
			k.items[i].amount = pick(g, costs...)
		}
		h, open = append(h, step{call: k}), append(open, k)
	}
	for len(h) < 100 {
		route, replica := pick(g, routes...), g.IntN(2)
		switch n := g.IntN(100); {
		case n < 5:
			f = change(f, g.edit)
			h = append(h, step{load: f})
		case n < 9 && overrides > 0:
			f = change(f, func(f *file) { g.editOverrides(f, h.end()) })
			h = append(h, step{load: f})
		case n < 25:
			h = append(h, g.pause())
		case n < 55 && len(open) > 0:
			i := pick(g, len(open)-1, g.IntN(len(open)))
			if g.describes { // Only allowed requests have a receipt, and the first ones are allowed most often.
				i = pick(g, i, 0)
			}
			h = append(h, g.end(f, open[i]))
			open = slices.Delete(open, i, i+1)
		case n == 99 || n > 94 && g.roomy:
			for range 8 + g.IntN(8) {
				if start(route, replica, 1); oneIn(g, 4, true) {
					h = append(h, step{pause: pick(g, time.Millisecond, 10*time.Millisecond)})
				}
			}
			start(route, pick(g, replica, replica, 1-replica), whatIsLeft, whatIsLeft, 1)
		default:
			start(route, replica, 0, 0, 1, 1, 1, 1, 1, 2, 3, pick(g, whatIsLeft, g.size()))
		}
	}
	return h
}
