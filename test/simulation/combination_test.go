package simulation

import (
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// Many faults show only where a feature of the policies meets a situation, such as a varying cost and a timeout. So
// each feature in this file makes a theme with each situation. A new feature belongs here too.

var situations = []theme{
	{narrow: (*generator).denialRuns, adjust: (*generator).mixLimits},
	{narrow: (*generator).deniedByAnother, adjust: (*generator).narrowLast},
	{narrow: (*generator).stalls},
	{narrow: (*generator).outageMidway},
	{narrow: (*generator).outageMidway, vary: []variation{(*generator).addFallbackRates}},
	{narrow: (*generator).faultyMaster},
	{narrow: (*generator).endingWindows},
	{narrow: (*generator).hotKeysAtLimit, adjust: (*generator).raisePlainLimits},
}

var features = []theme{
	{narrow: (*generator).plainCosts, vary: []variation{(*generator).costByPages}},
	{narrow: (*generator).plainCosts, vary: []variation{(*generator).chargeDenials}},
	{narrow: (*generator).estimates, adjust: (*generator).addAnyBlock},
	{narrow: (*generator).estimates, vary: []variation{(*generator).countRequests}},
	{narrow: (*generator).plainCosts, adjust: (*generator).addAnyBlock},
	{adjust: (*generator).addAnySecondLimit},
	{adjust: (*generator).addFewSlots},
	{narrow: (*generator).severalPolicies, adjust: (*generator).makeQuotas},
	{narrow: (*generator).severalPolicies, adjust: (*generator).makeShadow},
	{narrow: (*generator).severalPlainPolicies, adjust: (*generator).crossPaths},
	{narrow: (*generator).secondsOfQueue, adjust: (*generator).addDelay},
	{vary: []variation{(*generator).editAnyhow}},
}

func combinations() (all []theme) {
	for _, feature := range features {
		for _, situation := range situations {
			all = append(all, theme{
				narrow: both(situation.narrow, feature.narrow), adjust: both(situation.adjust, feature.adjust),
				vary: append([]variation{}, slices.Concat(feature.vary, situation.vary)...),
			})
		}
	}
	return all
}

// both returns a function that calls those two that are not nil.
func both(first, second func(*generator)) func(*generator) {
	return func(g *generator) {
		for _, f := range []func(*generator){first, second} {
			if f != nil {
				f(g)
			}
		}
	}
}

// deniedByAnother lets the cached denials of the last policy answer most requests, while the first one runs out slowly.
func (g *generator) deniedByAnother() {
	g.denialRuns()
	g.policies, g.paths, g.counts = []int{2}, []string{"/a", "/a", "/a", "/b"}, []int{25, 40}
	g.windows, g.spreads = []time.Duration{7 * time.Second, time.Minute}, []time.Duration{500 * ms, 2 * time.Second}
}

func (g *generator) narrowLast() {
	last := &g.Policies[len(g.Policies)-1]
	*last = policy{ID: last.ID, Path: "/a", Cost: plain, Tokens: 1, FailsOpen: last.FailsOpen}
	last.rateLimit = rateLimit{Algorithm: g.drawAlgorithm(), Limit: 2, Window: 10 * time.Minute}
}

// stalls lets requests time out before and after their limits are used up. The breaker stays closed.
func (g *generator) stalls() {
	g.topologies, g.policies = []world.Topology{world.Standalone, world.Standalone, world.Cluster}, []int{1, 1, 2}
	g.faults, g.shortest, g.lengths = []world.FaultKind{world.Freeze, world.Freeze, world.ClientPause}, 40*ms, []time.Duration{60 * ms}
	g.failsOpen, g.Replicas, g.overlaps = []bool{true, true, true, false}, pick(g, 1, 1, 2), []int{0}
	g.counts, g.bursts, g.nearEdges = []int{6, 10, 15, 25}, []int{1, 1, 2}, 0.6
	g.windows = []time.Duration{5 * time.Second, time.Minute, time.Hour, time.Hour}
}

// outageMidway lets requests run while Redis goes down, and while it comes back.
func (g *generator) outageMidway() {
	g.topologies, g.policies = []world.Topology{world.Standalone, world.Standalone, world.Sentinel}, []int{1, 1, 2}
	g.faults, g.shortest = []world.FaultKind{world.Restart, world.Restart, world.RefuseWrites}, 3*time.Second
	g.lengths, g.failsOpen, g.Replicas = []time.Duration{4 * time.Second}, []bool{true}, pick(g, 1, 1, 2)
	g.counts, g.bursts, g.nearEdges = []int{6, 15, 25, 40}, []int{1, 2, 8}, 0.1
	g.windows = []time.Duration{3 * time.Second, time.Minute, time.Hour}
}

// faultyMaster lets one master of a Cluster fail, while the other has room.
func (g *generator) faultyMaster() {
	g.topologies, g.policies, g.counts = []world.Topology{world.Cluster}, []int{2, 2, 3}, []int{6, 10, 20}
	g.faults = []world.FaultKind{"", world.Restart, world.Restart, world.Freeze, world.RefuseWrites, world.CrashFailover, world.MoveSlots}
	g.lengths, g.lags, g.Replicas = []time.Duration{100 * ms, 4 * time.Second}, []time.Duration{0}, pick(g, 1, 2)
}

// endingWindows lets windows end and buckets refill many times, also while requests run.
func (g *generator) endingWindows() {
	g.calm()
	g.faults, g.counts, g.bursts, g.traffic = []world.FaultKind{""}, []int{15, 30, 45}, []int{2, 4, 8}, 20*time.Second
	g.windows, g.runs = []time.Duration{2 * time.Second, 3 * time.Second, 7 * time.Second}, []time.Duration{5 * ms, 4 * time.Second}
}

// hotKeysAtLimit lets a key prefetch tokens, and often run out of them.
func (g *generator) hotKeysAtLimit() {
	g.calm()
	g.Cache, g.costs, g.policies = true, []cost{plain}, []int{1, 2}
	g.faults, g.windows = []world.FaultKind{"", "", "", "", world.Freeze}, []time.Duration{2 * time.Second, time.Hour, time.Hour}
	g.counts, g.bursts, g.spreads = []int{0, 0, 80}, []int{60}, []time.Duration{200 * ms, 500 * ms}
	g.Replicas, g.paths, g.runs = pick(g, 1, 1, 2), []string{"/a", "/b", "/b", "/b"}, []time.Duration{5 * ms}
}

func (g *generator) raisePlainLimits() {
	for i := range g.Policies {
		if p := &g.Policies[i]; p.Cost == plain {
			p.Tokens, p.Running, p.ForAtMost = pick[int64](g, 1, 2, 2), 0, 0
			p.Limit = p.Tokens * pick[int64](g, 70, 400, 400)
		}
		if p := &g.Policies[i]; i > 0 && g.oneIn(2) {
			p.Path = "/a"
		}
	}
}

func (g *generator) estimates() { g.costs = []cost{login, reported} }

func (g *generator) severalPlainPolicies() {
	g.severalPolicies()
	g.plainCosts()
}

func (g *generator) secondsOfQueue() { g.windows = []time.Duration{time.Second, 2 * time.Second} }

func (g *generator) addAnyBlock() {
	g.Policies[0].BlockFor = pick(g, 2*time.Second, 20*time.Second, 2*time.Hour)
}

// addAnySecondLimit adds one that is smaller or larger than the first, for a shorter or a longer time.
func (g *generator) addAnySecondLimit() {
	p := &g.Policies[0]
	p.Second = rateLimit{Algorithm: g.drawAlgorithm(), Limit: pick(g, p.Limit*3/5, 2*p.Limit, 4*p.Limit)}
	p.Second.Window = pick(g, 2*time.Second, 5*time.Second, 11*time.Second, time.Hour)
}

func (g *generator) addFewSlots() {
	p := &g.Policies[0]
	p.Limit, p.Running, p.ForAtMost = pick(g, p.Limit, 20*p.Limit), pick[int64](g, 1, 2, 3), pick(g, 3*time.Second, 10*time.Minute)
}

// crossPaths gives each of two policies a path of its own, and one that they share.
func (g *generator) crossPaths() {
	g.paths = []string{"/a", "/b", "/c"}
	for i, except := range []string{"/a", "/b"} {
		p := &g.Policies[i]
		p.ID, p.Path, p.Except = policyIDs[i], "", except
	}
}
