package simulation

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// A variation changes a scenario that a theme has drawn, where it can. Any history can have any of them, and a theme
// can ask for some.
type variation func(*generator)

var (
	policyVariations = []variation{
		(*generator).useCalendar, (*generator).costByPages, (*generator).chargeDenials, (*generator).countRequests,
		(*generator).exempt, (*generator).shard, (*generator).enlarge, (*generator).separateRates, (*generator).varyUsage,
	}
	editVariations = []variation{
		(*generator).editWindow, (*generator).editFailMode, (*generator).editInvalid, (*generator).overrideForOne,
		(*generator).listUser, (*generator).renewPolicy, (*generator).addOrRemovePolicy, (*generator).editAlgorithm,
		(*generator).reorderLimits,
	}
)

// vary applies the variations of a theme, and each of the others now and then.
func (g *generator) vary(wanted []variation) {
	for _, v := range wanted {
		v(g)
	}
	for _, v := range policyVariations {
		if g.oneIn(10) {
			v(g)
		}
	}
	if g.oneIn(8) {
		g.editAnyhow()
	}
}

// isSimple tells whether a policy is enforced by itself, with a plain cost and a limit that has no queue.
func (g *generator) isSimple(p *policy) bool {
	return !g.HandWritten && p.Cost == plain && !p.Quota && !p.Shadow && p.MaxDelay == 0 && p.FallbackRate == 0
}

func (g *generator) isHealthy() bool { return len(g.Faults) == 0 }

func (g *generator) hasEdits(p *policy) bool {
	return p.From > 0 || p.Until > 0 || slices.ContainsFunc(g.Edits, func(e edit) bool { return e.Policy == p.ID })
}

// No change of the clocks in these zones skips or repeats midnight.
var zones = []string{"", "America/New_York", "Europe/Berlin", "Asia/Kathmandu", "Pacific/Kiritimati", "Australia/Lord_Howe", "Pacific/Pago_Pago"}

func (g *generator) useCalendar() {
	p := &g.Policies[0]
	if p.MaxDelay > 0 || g.hasEdits(p) {
		return
	}
	c := calendar{Zone: pick(g, zones...)}
	switch p.Window = pick(g, day, week, 30*day, 30*day); {
	case p.Window == week:
		c.Starts, c.Zone = g.IntN(7), pick(g, "", c.Zone)
	case p.Window > week:
		if c.Months = pick(g, 1, 1, 1, 2, 3, 12); g.oneIn(2) {
			c.StartDay = pick(g, 2, 15, 29, 30, 31)
		} else {
			c.Zone = pick(g, "", c.Zone)
		}
		c.Starts, p.Window = g.IntN(c.Months), p.Window*time.Duration(c.Months)
		if c.Months == 12 {
			p.Window = 365 * day
		}
	}
	p.Algorithm, p.calendar = fixedWindow, c
}

func (g *generator) costByPages() {
	const mostPages = 5
	p := &g.Policies[0]
	isLowered := slices.ContainsFunc(g.Edits, func(e edit) bool { return e.Limit > 0 && e.Limit < mostPages })
	if !g.isSimple(p) || isLowered || p.Limit < mostPages || p.Second.Limit > 0 || p.Tokens > 2 || p.Charge != "" {
		return
	}
	p.ByPages, p.Tokens, p.Limit = true, 1, p.Limit*pick[int64](g, 1, 2, 4)
	p.MinCost, p.MaxCost = pick[int64](g, 0, 0, 2), pick[int64](g, 0, 0, 3)
	if p.Refunds = g.isHealthy() && p.Running == 0 && g.oneIn(3) && p.Until == 0; p.Refunds {
		g.tokens, p.MinCost = []int64{0, 1, 2, 30}, 0
	}
	g.pages = []int64{0, 1, 1, 2, 2, 3, 3, mostPages, mostPages, tooManyPages}
}

func (g *generator) chargeDenials() {
	p := &g.Policies[0]
	if g.isSimple(p) && p.Second.Limit == 0 && !p.Refunds && !g.hasEdits(p) {
		if p.Charge, p.BlockFor = pick(g, always, whereDenied), 0; p.ByPages {
			p.MaxCost = 3
		}
	}
}

func (g *generator) countRequests() {
	p := &g.Policies[0]
	if p.Second.Limit == 0 && p.MaxDelay == 0 && p.FallbackRate == 0 && p.Charge == "" && !p.Quota && !p.Shadow && !g.HandWritten {
		p.Second = rateLimit{Algorithm: g.drawAlgorithm(), Limit: pick[int64](g, 2, 4, 8), CountsRequests: true}
		p.Second.Window = pick(g, 5*time.Second, time.Minute, time.Hour)
	}
}

// exempt spares some requests the first policy, or all.
func (g *generator) exempt() {
	if g.HandWritten {
		return
	}
	g.paths = []string{"/a", "/a", "/a", "/a", "/b", "/b", "/b", exemptPath, retiredPath}
	first, last := &g.Policies[0], &g.Policies[len(g.Policies)-1]
	if last.ID != first.ID && !last.Shadow && !g.oneIn(4) {
		last.ID, last.Path, last.Replaces = strings.TrimPrefix(last.ID, teamPrefix), "/a", first.ID
		for i := range g.Edits {
			if g.Edits[i].Policy == teamPrefix+last.ID {
				g.Edits[i].Policy = last.ID
			}
		}
	} else {
		first.Except = "/b"
	}
}

func (g *generator) shard() {
	g.IsSharded = !slices.ContainsFunc(g.Policies, func(p policy) bool { return strings.HasPrefix(p.ID, teamPrefix) })
}

// enlarge multiplies the costs and limits of a policy.
func (g *generator) enlarge() {
	p := &g.Policies[g.IntN(len(g.Policies))]
	factor := pick[int64](g, 7, 1000, 40_000)
	switch {
	case p.Cost == reported && p.Times == 0 && p.Limit <= 10_000 && p.Window >= time.Minute && p.Second.Limit == 0:
		factor = min(factor, 1000)
		p.Times = factor
	case p.Cost != plain || p.ByPages || p.MaxDelay > 0 || p.FallbackRate > 0 || p.Limit > 10 || p.Tokens > 2:
		return
	}
	p.Tokens, p.Limit, p.Rate, p.MaxCost = p.Tokens*factor, p.Limit*factor, p.Rate*factor, p.MaxCost*factor
	if !p.Second.CountsRequests {
		p.Second.Limit *= factor
	}
	for i := range g.Edits {
		if g.Edits[i].Policy == p.ID {
			g.Edits[i].Limit *= factor
		}
	}
}

// separateRates gives token buckets a rate that has nothing to do with their burst.
func (g *generator) separateRates() {
	for i := range g.Policies {
		if p := &g.Policies[i]; p.Algorithm == tokenBucket && p.MaxDelay == 0 {
			p.Rate = 1 + g.Int64N(2*p.Limit)
		} else if p.Algorithm == tokenBucket {
			p.Rate = pick[int64](g, 2, 3, 7)
		}
	}
}

func (g *generator) varyUsage() {
	g.lacksTokens = 0.2
	for i := range g.Policies {
		if p := &g.Policies[i]; p.Cost == reported && p.Times == 0 && p.Second.Limit == 0 && !g.hasEdits(p) {
			p.Tokens, p.MaxCost = pick[int64](g, 1, 50, 333, 500), pick[int64](g, 0, 500, 500)
			g.tokens = append(g.tokens, 3*p.MaxCost, 3*p.MaxCost)
		}
	}
}

// addPrices gives most reported costs prices by model, and their requests models and streams that are cut off.
func (g *generator) addPrices() {
	from := pick(g, "", fromHeader, fromMetadata, fromMetadata)
	for i := range g.Policies {
		if p := &g.Policies[i]; p.Cost == reported {
			p.PricesFrom = from
		}
	}
	if !slices.ContainsFunc(g.Policies, func(p policy) bool { return p.PricesFrom != "" }) {
		return
	}
	mayBeCutOff := !slices.ContainsFunc(g.Policies, func(p policy) bool { return p.Resets }) // That would reset nothing.
	for i := range g.Requests {
		q := &g.Requests[i]
		q.Model, q.Cached = pick(g, "", "large", "large", "small", "small", "small", "free", "free,small"), pick[int64](g, 0, 0, 25, 150)
		q.IsCutOff, q.IsDone = mayBeCutOff && g.oneIn(2), g.oneIn(2)
	}
}

// editAnyhow makes an edit of any kind, unless the history has one.
func (g *generator) editAnyhow() {
	for tries := 0; len(g.Edits) == 0 && !g.HandWritten && tries < 10; tries++ {
		pick(g, editVariations...)(g)
	}
}

// addEdit gives an edit its time, and returns that.
func (g *generator) addEdit(e edit) time.Duration {
	e.At, e.Stagger = g.traffic/5+g.upTo(g.traffic/3), pick(g, 0, 5*ms, 500*ms)
	if e.IsOverride && !g.oneIn(4) {
		e.Until = (e.At + 2*time.Second + g.upTo(g.traffic/4)).Truncate(time.Second)
		e.Until = max(e.Until, e.At.Truncate(time.Second)+3*time.Second)
	}
	g.Edits = append(g.Edits, e)
	return e.At
}

func (g *generator) editWindow() {
	if p := &g.Policies[0]; g.isSimple(p) && g.isHealthy() && p.Algorithm != fixedWindow && !p.Refunds {
		g.addEdit(edit{Policy: p.ID, Window: pick(g, max(time.Second, (p.Window/3).Truncate(time.Second)), 4*p.Window, 2*time.Second)})
	}
}

// reorderLimits reloads all replicas together, because a limit can lose its usage while they differ.
func (g *generator) reorderLimits() {
	if p := &g.Policies[0]; g.isHealthy() && p.MaxDelay == 0 && p.Cost == plain && !p.Refunds {
		g.Edits = nil
		g.addEdit(edit{Policy: p.ID, Reorders: true})
		g.Edits[0].Stagger, g.quietBeforeEdits = 0, deferredWork
	}
}

func (g *generator) editFailMode() {
	if p := &g.Policies[0]; !g.isHealthy() && p.FallbackRate == 0 && !p.Quota {
		g.addEdit(edit{Policy: p.ID, FlipsFailMode: true})
	}
}

// editInvalid needs the processes to stay, because a new one does not start with invalid files.
func (g *generator) editInvalid() {
	if !slices.ContainsFunc(g.Faults, func(f world.Fault) bool { return f.Kind.EndsProcess() }) {
		g.gaps = 0
		g.addEdit(edit{Policy: g.Policies[0].ID, Limit: 2 * g.Policies[0].Limit, IsInvalid: true})
	}
}

func (g *generator) overrideForOne() {
	p := &g.Policies[0]
	g.addEdit(edit{Policy: p.ID, Limit: p.Limit * pick[int64](g, 2, 3, 20), IsOverride: true, Users: []int{g.IntN(users)}})
}

func (g *generator) listUser() {
	if p := &g.Policies[0]; !p.Shadow && !p.Quota {
		g.addEdit(edit{Policy: p.ID, Always: pick(g, "admit", "deny"), IsOverride: true, Users: []int{0, 1 + g.IntN(users-1)}})
	}
}

// renewPolicy raises the policy_version.
func (g *generator) renewPolicy() {
	if p := &g.Policies[0]; p.MaxDelay == 0 && p.FallbackRate == 0 {
		next := *p
		next.Version, next.From = 2, g.addEdit(edit{})
		p.Until = next.From
		g.Policies = append(g.Policies, next)
	}
}

func (g *generator) addOrRemovePolicy() {
	switch p := &g.Policies[len(g.Policies)-1]; {
	case p.FallbackRate > 0:
	case g.oneIn(2):
		p.From = g.addEdit(edit{})
	default:
		p.Until = g.addEdit(edit{})
	}
}

// editAlgorithm lets a limit start unused in the same bucket, so nothing of the old limit may be on its way.
func (g *generator) editAlgorithm() {
	p := &g.Policies[0]
	next := *p
	next.Algorithm, next.calendar, next.Window = g.drawAlgorithm(), calendar{}, min(p.Window, day)
	if g.isSimple(p) && g.isHealthy() && !p.Refunds && p.Second.Limit == 0 && next.Algorithm != p.Algorithm {
		next.From, next.Running, next.BlockFor = g.addEdit(edit{}), 0, 0
		p.Until, p.Running, p.BlockFor, g.Edits[0].Stagger = next.From, 0, 0, 0
		g.Policies, g.quietBeforeEdits = append(g.Policies, next), deferredWork
	}
}

// avoidEdits delays the requests that would arrive in the moment in which an edit is loaded, or an override expires.
func (g *generator) avoidEdits() {
	for _, e := range g.Edits {
		moments := []time.Duration{e.Until}
		for replica := range g.Replicas {
			moments = append(moments, e.At+time.Duration(replica)*e.Stagger)
		}
		for i := range g.Requests {
			for _, at := range moments {
				if q := &g.Requests[i]; q.At < at && q.At > at-max(ms, g.quietBeforeEdits) {
					q.At = at
				}
			}
		}
	}
}

// longestAwake is the longest idle gap in which the replicas keep running. Their timers make such time costly, so they
// are stopped during a longer one, which then costs the same whether it lasts an hour or a year.
const longestAwake = 100 * time.Second

// addGap lets time pass in the middle of the traffic: about as long as something of the first policy lasts, or a part of that.
func (g *generator) addGap(at time.Duration) (length time.Duration) {
	p := g.Policies[0]
	lasts := pick(g, p.Window, p.Window, cmp.Or(p.BlockFor, p.Second.Window, p.Window), cmp.Or(p.BlockFor, p.ForAtMost, p.Window))
	length = pick(g, lasts-g.upTo(g.traffic/2), lasts-g.upTo(g.traffic/2), g.upTo(lasts), g.upTo(lasts/2), lasts+g.upTo(lasts))
	if p.Algorithm == fixedWindow && g.oneIn(2) { // The window ends soon after the gap.
		now := g.Start.Add(at)
		length = p.end(now.Add(g.traffic), p.Window).Sub(now) - g.upTo(g.traffic/4)
	}
	length = max(time.Second, length.Truncate(time.Second))
	quiet := at + 2*time.Second
	for _, q := range g.Requests {
		if q.At < at {
			quiet = max(quiet, q.At+q.Runs+p.MaxDelay+time.Second)
		}
	}
	for _, f := range g.Faults {
		if f.At < at {
			quiet = max(quiet, f.At+f.For+5*time.Second)
		}
	}
	g.postpone(at, length)
	if wakes := at + length - time.Second; length > longestAwake && quiet+time.Second < wakes {
		for replica := range g.Replicas {
			g.Faults = append(g.Faults, world.Fault{Kind: world.ReplicaStop, At: quiet, For: wakes - quiet, Replica: replica})
		}
	}
	return length
}

// postpone delays all that begins from some time on.
func (g *generator) postpone(from, by time.Duration) {
	var times []*time.Duration
	for i := range g.Requests {
		times = append(times, &g.Requests[i].At)
	}
	for i := range g.Faults {
		times = append(times, &g.Faults[i].At)
	}
	for i := range g.Edits {
		times = append(times, &g.Edits[i].At, &g.Edits[i].Until)
	}
	for i := range g.Policies {
		times = append(times, &g.Policies[i].From, &g.Policies[i].Until)
	}
	for _, t := range times {
		if *t >= from {
			*t += by
		}
	}
}

// drawStart draws the clock. It is often a day on which clocks change or a month ends, and a fixed window often ends
// during the traffic.
func (g *generator) drawStart() {
	year := 2024 + g.IntN(14)
	date := pick(g, [2]int{1 + g.IntN(12), 1 + g.IntN(28)}, [2]int{2, 27}, [2]int{3, 8 + g.IntN(23)}, [2]int{10, 25 + g.IntN(13)}, [2]int{12, 30})
	g.Start = time.Date(year, time.Month(date[0]), date[1], 0, 0, 0, 0, time.UTC).Add(g.upTo(day).Truncate(time.Second))
	if p := g.Policies[0]; p.Algorithm == fixedWindow && (p.calendar != calendar{} || g.oneIn(3)) && !g.oneIn(4) {
		g.Start = p.end(g.Start, p.Window).Add(-g.upTo(g.traffic/2).Truncate(time.Second) - time.Second).UTC()
	}
}

// overlapFault adds a fault that begins during another one.
func (g *generator) overlapFault() {
	if g.isHealthy() {
		return
	}
	under := pick(g, g.Faults...)
	f := g.newFault(g.drawKind(allFaults), under.At+g.upTo(under.For))
	f.For = min(f.For, 4*time.Second)
	// The world cannot play two faults that both stop a process or a master, or anything in a master that fails over.
	stopsMaster := func(f world.Fault) bool {
		return slices.Contains([]world.FaultKind{world.Freeze, world.ClientPause, world.Restart, world.RestartEmpty, world.MoveSlots}, f.Kind)
	}
	failsOver := func(f world.Fault) bool { return f.Kind == world.CrashFailover || f.Kind == world.FreezeFailover }
	if !slices.ContainsFunc(g.Faults, func(o world.Fault) bool {
		switch {
		case !(span{o.At, o.At + o.For + time.Second}).overlaps(span{f.At, f.At + f.For + time.Second}):
			return false
		case f.Kind.EndsProcess() || o.Kind.EndsProcess():
			return f.Kind.EndsProcess() && o.Kind.EndsProcess() && f.Replica == o.Replica
		default:
			return f.Kind == world.MoveSlots && o.Kind == f.Kind || f.Master == o.Master && (stopsMaster(f) && stopsMaster(o) || failsOver(f) || failsOver(o))
		}
	}) {
		g.Faults = append(g.Faults, f)
	}
}
