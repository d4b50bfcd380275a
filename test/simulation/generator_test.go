package simulation

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

const (
	ms  = time.Millisecond
	day = 24 * time.Hour
)

var allFaults = []world.FaultKind{
	world.Freeze, world.ClientPause, world.Restart, world.RestartEmpty, world.RefuseWrites, world.Delay, world.DropBefore,
	world.DropAfter, world.Partition, world.CrashFailover, world.FreezeFailover, world.MoveSlots, world.ReplicaDeath,
	world.ReplicaStop, world.OutOfMemory, world.Loading,
}

// generator draws a scenario. Its lists are what it picks from, so a value that stands twice is twice as likely.
type generator struct {
	*rand.Rand
	scenario

	traffic     time.Duration // Requests and faults begin within this time.
	topologies  []world.Topology
	faults      []world.FaultKind // The empty kind is a healthy Redis.
	lags        []time.Duration   // of a Redis replica
	lengths     []time.Duration   // the longest that a fault lasts
	shortest    time.Duration     // what is added to the length of each fault
	overlaps    []int             // the faults that begin during others
	gaps        int               // the idle times
	policies    []int
	costs       []cost
	windows     []time.Duration
	failsOpen   []bool
	counts      []int           // the requests of a user
	statuses    [][]int         // those of a user's requests
	bursts      []int           // the most requests that a user sends together
	spreads     []time.Duration // the time in which they arrive
	runs        []time.Duration // the longest that a request runs
	lostEnds    []float64       // the share of a user's requests
	tokens      []int64
	paths       []string
	pages       []int64
	lacksTokens float64 // the share of the responses
	cannotWait  float64 // the share of the requests
	nearEdges   float64 // the share of the bursts that are close to a fault's edge or an edit
	// quietBeforeEdits is a time without requests.
	quietBeforeEdits time.Duration
}

// A theme narrows the choices, and adjusts what was drawn. If every history had every feature, most requests would be
// denied for one reason, and that would hide the faults of the others.
type theme struct {
	weight int
	narrow func(*generator)
	adjust func(*generator)
	vary   []variation
}

var themes = []theme{
	{weight: 2},
	{weight: 1, narrow: (*generator).calmQuotas, adjust: (*generator).addSlotBesideQuotas},
	{weight: 1, narrow: (*generator).calmQuotas, adjust: (*generator).addUnequalQuotas},
	{weight: 1, narrow: (*generator).longRequests, adjust: (*generator).addBriefSlots},
	{weight: 3, narrow: (*generator).longOutage},
	{weight: 1, narrow: (*generator).guessing},
	{weight: 4, narrow: (*generator).twoMasters},
	{weight: 1, narrow: (*generator).calmPair, adjust: (*generator).allowlistInReplacer},
	{weight: 3, narrow: (*generator).blocks, adjust: (*generator).addBlock},
	{weight: 2, narrow: (*generator).races, adjust: (*generator).narrowSecond},
	{weight: 2, narrow: (*generator).logins},
	{weight: 3, narrow: (*generator).heavyUsage, adjust: (*generator).addEdits},
	{weight: 3, narrow: (*generator).shortWindows},
	{weight: 2, narrow: (*generator).severalPolicies, adjust: (*generator).makeQuotas},
	{weight: 1, narrow: (*generator).severalPolicies, adjust: (*generator).makeShadow},
	{weight: 2, narrow: (*generator).hotKeys, adjust: (*generator).raiseLimits},
	{weight: 1, narrow: (*generator).expiringReservations},
	{weight: 3, narrow: (*generator).queues, adjust: (*generator).addDelay},
	{weight: 1, narrow: (*generator).plainInOutage, adjust: (*generator).editFallbackRate},
	{weight: 1, narrow: (*generator).queuesInOutage, adjust: (*generator).addDelay},
	{weight: 3, narrow: (*generator).heavyUsage, adjust: (*generator).addSecondLimit},
	{weight: 1, narrow: (*generator).longOutage, adjust: (*generator).addFallbackRate},
	{weight: 1, narrow: (*generator).quotasInOutage, adjust: (*generator).addSmallQuotas},
	{weight: 2, narrow: (*generator).plainCosts, adjust: (*generator).writeByHand},
	{weight: 2, narrow: (*generator).windowEdges, adjust: (*generator).useWindow},
	{weight: 1, narrow: (*generator).timeouts},
	{weight: 1, narrow: (*generator).movingSlots},
	{weight: 1, narrow: (*generator).failovers, adjust: (*generator).addSlots},
	{weight: 1, narrow: (*generator).brokenConnections},
	{weight: 1, narrow: (*generator).deniedBeforeAnEdit, adjust: (*generator).raiseLimit},
	{weight: 2, narrow: (*generator).deferredReports, adjust: (*generator).addLongLimit},
	{weight: 3, narrow: (*generator).idleGaps, vary: []variation{(*generator).separateRates}},
	{weight: 2, narrow: (*generator).usageAcrossPlans, adjust: (*generator).changePlans},
	{weight: 1, narrow: (*generator).plainInOutage, vary: []variation{(*generator).separateRates}},
	{weight: 4, narrow: (*generator).idleGaps, vary: []variation{(*generator).useCalendar}},
	{weight: 1, narrow: (*generator).calmPair, adjust: (*generator).addRivalOverrides},
	{weight: 1, narrow: (*generator).plainInOutage, vary: []variation{(*generator).useCalendar}},
	{weight: 2, narrow: (*generator).idleGaps, adjust: (*generator).addEndingBlock},
	{weight: 2, narrow: (*generator).idleGaps, adjust: (*generator).addExpiringSlots},
	{weight: 3, narrow: (*generator).plainAndCalm, vary: []variation{(*generator).costByPages}},
	{weight: 1, narrow: (*generator).plainInOutage, vary: []variation{(*generator).costByPages}},
	{weight: 3, narrow: (*generator).plainAndCalm, vary: []variation{(*generator).chargeDenials}},
	{weight: 1, narrow: (*generator).plainInOutage, vary: []variation{(*generator).chargeDenials}},
	{weight: 1, narrow: (*generator).plainAndCalm, vary: []variation{(*generator).enlarge}},
	{weight: 3, narrow: (*generator).calm, vary: []variation{(*generator).costByPages, (*generator).countRequests}},
	{weight: 2, narrow: (*generator).calm, vary: []variation{(*generator).varyUsage, (*generator).enlarge}},
	{weight: 2, narrow: (*generator).severalPolicies, vary: []variation{(*generator).exempt}},
	{weight: 4, narrow: (*generator).plainAndCalm, vary: []variation{(*generator).editAnyhow}},
	{weight: 3, vary: []variation{(*generator).editAnyhow}},
	{weight: 2, narrow: (*generator).overlappingFaults},
	{weight: 1, narrow: (*generator).timeouts, adjust: (*generator).addFallbackBelowLimit},
	{weight: 1, narrow: (*generator).outageOfMinutes},
	{weight: 1, narrow: (*generator).longestOutage},
	{weight: 2, narrow: (*generator).longOutage, adjust: (*generator).addEndingBlock},
	{weight: 5, narrow: (*generator).denialRuns, adjust: (*generator).mixLimits},
	{weight: 4, narrow: both((*generator).denialRuns, (*generator).plainCosts), adjust: both((*generator).mixLimits, (*generator).crossPaths)},
	{weight: 1, narrow: (*generator).denialRuns, adjust: (*generator).mixLimits, vary: []variation{(*generator).chargeDenials}},
	{weight: 1, narrow: (*generator).denialRuns, adjust: (*generator).mixLimits, vary: []variation{(*generator).costByPages}},
	{weight: 2, narrow: (*generator).denialRuns, adjust: (*generator).addShortBlock, vary: []variation{(*generator).costByPages}},
	{weight: 2, narrow: (*generator).denialsBesideRefunds, adjust: (*generator).addRefunds},
	{weight: 2, narrow: (*generator).refundsAcrossWindows, adjust: (*generator).addRefunds},
	{weight: 2, narrow: (*generator).hotBesideCold, adjust: (*generator).addColdPolicy},
	{weight: 2, narrow: both((*generator).stalls, (*generator).plainCosts), adjust: (*generator).leaveRoomForSmallCosts},
	{weight: 1, narrow: both((*generator).endingWindows, (*generator).plainCosts), adjust: (*generator).addAnySecondLimit, vary: []variation{(*generator).reorderLimits}},
	{weight: 1, narrow: both((*generator).deniedByAnother, (*generator).plainCosts), adjust: both((*generator).addBlock, (*generator).narrowLast)},
	{weight: 1, narrow: both((*generator).stalls, (*generator).plainCosts), adjust: (*generator).leaveFewTokens},
	{weight: 1, narrow: both((*generator).outageMidway, (*generator).logins), adjust: (*generator).addResets},
	{weight: 2, narrow: (*generator).usageInOutage, adjust: (*generator).addFallbackRates},
	{weight: 2, narrow: (*generator).rateInOutage, adjust: (*generator).addFallbackRates},
	{weight: 2, narrow: (*generator).plainRateInOutage, adjust: (*generator).addFallbackRates},
	{weight: 1, narrow: (*generator).plainRateInOutage, vary: []variation{(*generator).costByPages, (*generator).addFallbackRates}},
	{weight: 1, narrow: (*generator).timeouts, adjust: (*generator).addFallbackRates},
	{weight: 3, narrow: (*generator).slotsInOutage, adjust: (*generator).addSlotsOnly},
}

// longOutage lets the fallback limiters decide nearly all requests.
func (g *generator) longOutage() {
	g.topologies, g.faults = []world.Topology{world.Standalone}, []world.FaultKind{world.Restart}
	g.lengths, g.failsOpen, g.policies = []time.Duration{4 * g.traffic}, []bool{true}, []int{1}
	g.costs, g.counts, g.bursts = []cost{plain, login, login, login, reported}, []int{0, 0, 10, 30, 150}, []int{1, 2, 8}
}

// guessing is a long outage, in which a client keeps its guesses open and sends requests that cost nothing in between.
func (g *generator) guessing() {
	g.longOutage()
	g.windows = []time.Duration{day}
	g.Replicas, g.costs, g.counts, g.traffic = pick(g, 1, 2, 2), []cost{login}, []int{0, 0, 0, 200}, 3*time.Second
	g.statuses, g.runs = [][]int{{401, 400, 400}}, []time.Duration{5 * ms, 8 * time.Second}
}

// twoMasters lets requests and their ends span the masters of a Cluster.
func (g *generator) twoMasters() {
	g.topologies, g.policies = []world.Topology{world.Cluster}, []int{2, 2, 3}
	g.costs, g.counts = []cost{plain, login, reported, reported, reported}, []int{3, 5, 6, 10, 20}
	g.tokens = append(g.tokens, 1850)
	g.faults = append(g.faults, "", "", world.RefuseWrites, world.RefuseWrites, world.ClientPause, world.Freeze)
}

// races lets one master deny some requests of a burst, while the other charges and refunds them all.
func (g *generator) races() {
	g.twoMasters()
	g.policies, g.costs, g.faults = []int{2}, []cost{login, reported}, []world.FaultKind{"", "", world.Delay}
	g.counts, g.bursts, g.runs = []int{20, 30}, []int{4, 8}, []time.Duration{5 * ms, 500 * ms}
	g.statuses, g.tokens = [][]int{{200}, {400, 400, 400, 401}}, []int64{0, 0, 30}
}

func (g *generator) narrowSecond() {
	p := &g.Policies[1]
	p.Path, p.Cost, p.Tokens, p.Limit, p.Resets = "/a", plain, 1, 2, false
}

// blocks keeps users near a limit that blocks, while something else denies or fails their requests.
func (g *generator) blocks() {
	g.topologies, g.failsOpen = []world.Topology{world.Standalone, world.Cluster}, []bool{false, false, true}
	g.faults = []world.FaultKind{"", world.Freeze, world.Freeze, world.ClientPause, world.Delay}
	g.costs, g.counts, g.bursts = []cost{plain, plain, login}, []int{6, 10, 20}, []int{2, 8}
	g.lengths, g.nearEdges = []time.Duration{100 * ms, 100 * ms, 300 * ms, time.Second}, 0.8
}

func (g *generator) addBlock() {
	g.Policies[0].BlockFor = time.Hour
	if last := &g.Policies[len(g.Policies)-1]; len(g.Policies) > 1 {
		last.BlockFor, last.Running, last.ForAtMost = 0, 1, 10*time.Minute
	}
}

func (g *generator) logins() {
	g.costs, g.policies, g.counts = []cost{login}, []int{1}, []int{6, 10, 20}
	g.runs = []time.Duration{500 * ms, 3 * time.Second, 10 * time.Second}
}

func (g *generator) heavyUsage() {
	g.costs, g.policies = []cost{plain, login, reported, reported, reported}, []int{1, 1, 2}
	g.faults = append(g.faults, "", "", "", "", "", "")
	if !g.oneIn(3) {
		g.tokens, g.counts, g.runs = []int64{30, 610, 9000}, []int{6, 10, 20}, []time.Duration{500 * ms, 8 * time.Second}
	}
}

// addEdits either upgrades the plan of all users, or edits a limit twice.
func (g *generator) addEdits() {
	p := pick(g, g.Policies...)
	first := edit{At: g.upTo(g.traffic / 2), Stagger: pick(g, 0, 5*ms, 500*ms), Policy: p.ID, Limit: 100 * p.Limit}
	if first.IsOverride = g.oneIn(2); first.IsOverride {
		g.Edits = []edit{first}
		return
	}
	second := edit{At: first.At + 2*time.Second + g.upTo(g.traffic/3), Stagger: first.Stagger, Policy: p.ID}
	first.Limit, second.Limit = pick(g, p.Limit/2, 2*p.Limit, 100*p.Limit), pick(g, p.Limit/2, p.Limit, 3*p.Limit)
	g.Edits = []edit{first, second}
}

// usageAcrossPlans lets requests report much usage long after their limit has changed.
func (g *generator) usageAcrossPlans() {
	g.calm()
	g.policies, g.costs, g.windows = []int{1}, []cost{reported}, []time.Duration{time.Hour, day}
	g.tokens, g.counts, g.runs = []int64{610, 9000, 9000}, []int{20, 30}, []time.Duration{500 * ms, 8 * time.Second}
	g.lostEnds = []float64{0}
}

// changePlans gives all users an override, and then a much higher one.
func (g *generator) changePlans() {
	p := &g.Policies[0]
	p.Running, p.ForAtMost, p.BlockFor = 0, 0, 0
	g.Edits = []edit{
		{At: g.upTo(g.traffic / 20), Policy: p.ID, Limit: pick(g, p.Limit/2, 2*p.Limit), IsOverride: true},
		{At: g.traffic/5 + g.upTo(g.traffic/5), Policy: p.ID, Limit: 100 * p.Limit, IsOverride: true},
	}
}

func (g *generator) shortWindows() {
	g.windows, g.policies = []time.Duration{time.Second, 2 * time.Second, 5 * time.Second}, []int{1, 1, 2}
	g.counts = []int{10, 20, 50}
}

func (g *generator) severalPolicies() { g.policies = []int{2, 3} }

// makeQuotas turns the last two policies into quotas.
func (g *generator) makeQuotas() {
	for i := len(g.Policies) - 2; i < len(g.Policies); i++ {
		p := &g.Policies[i]
		p.Quota, p.ID, p.Running, p.ForAtMost, p.BlockFor, p.FailsOpen = true, policyIDs[i], 0, 0, 0, g.Policies[0].FailsOpen
	}
}

func (g *generator) makeShadow() {
	p := &g.Policies[0]
	p.Shadow, p.Running, p.ForAtMost, p.BlockFor = true, 0, 0, pick(g, 0, time.Hour)
}

// hotKeys makes the bucket cache prefetch tokens.
func (g *generator) hotKeys() {
	g.Cache, g.costs, g.policies = true, []cost{plain}, []int{1}
	g.counts, g.bursts, g.windows = []int{0, 60, 120}, []int{40, 120}, []time.Duration{day}
	g.faults, g.nearEdges = append(g.faults, slices.Repeat([]world.FaultKind{"", world.ReplicaStop}, 12)...), 0.7
}

func (g *generator) raiseLimits() {
	p := &g.Policies[0]
	p.Limit, p.Tokens, p.Running, p.ForAtMost = pick[int64](g, 100, 1000), 1, 0, 0
}

// expiringReservations lets requests outlast their reservations. Idle minutes are slow to simulate, so it has one Redis.
func (g *generator) expiringReservations() {
	g.topologies, g.policies, g.costs = []world.Topology{world.Standalone}, []int{1}, []cost{login}
	g.traffic, g.counts, g.lostEnds = 90*time.Second, []int{6, 10, 20}, []float64{0, 0.3}
	if g.oneIn(8) {
		g.traffic, g.costs = 12*time.Minute, []cost{reported}
	}
	g.runs = []time.Duration{500 * ms, g.traffic}
}

// queues sends bursts that fill the queue of max_delay, beside policies that deny some of their requests.
func (g *generator) queues() {
	g.topologies, g.policies = append(g.topologies, world.Cluster), []int{1, 2, 2, 3}
	g.faults, g.windows = append(g.faults, "", "", "", "", ""), []time.Duration{time.Second, 2 * time.Second}
	g.counts, g.bursts, g.cannotWait = []int{0, 20, 50}, []int{8, 40}, pick(g, 0, 0, 0.2)
}

func (g *generator) addDelay() {
	switch {
	case len(g.Policies) == 3 && g.oneIn(2):
		g.makeQuotas()
	case g.oneIn(8):
		g.makeShadow()
	}
	p := &g.Policies[0]
	p.Cost, p.Algorithm, p.Resets, p.Running, p.ForAtMost = plain, tokenBucket, false, 0, 0
	p.Tokens, p.Limit, p.MaxDelay = pick[int64](g, 1, 1, 2), pick[int64](g, 2, 5), pick(g, time.Second, 3*time.Second, 20*time.Second)
	if g.oneIn(4) {
		g.Edits = []edit{{At: g.upTo(g.traffic), Stagger: pick(g, 0, 500*ms), Policy: p.ID, Limit: pick[int64](g, 2, 10), IsOverride: g.oneIn(2)}}
	}
}

func (g *generator) queuesInOutage() {
	g.queues()
	g.longOutage()
	g.counts, g.bursts = []int{0, 20, 50}, []int{8, 40}
}

// addSecondLimit gives the first policy a short limit beside its long one.
func (g *generator) addSecondLimit() {
	p := &g.Policies[0]
	p.Second = rateLimit{Algorithm: g.drawAlgorithm(), Limit: p.Limit * 3 / 5, Window: pick(g, 2*time.Second, 5*time.Second)}
	if p.Limit *= 2; g.oneIn(3) {
		g.addEdits()
	}
}

func (g *generator) addFallbackRate() {
	p := &g.Policies[0]
	*p = policy{ID: p.ID, Cost: plain, Tokens: pick[int64](g, 1, 2), rateLimit: p.rateLimit}
	p.Limit, p.FailsOpen, p.FallbackRate = 5, true, pick[float64](g, 2, 5)
}

// addFallbackBelowLimit lets the fallback limiter deny requests for which Redis has room.
func (g *generator) addFallbackBelowLimit() {
	g.addFallbackRate()
	p := &g.Policies[0]
	p.Algorithm, p.Limit, p.Window, p.Tokens, p.FallbackRate = slidingWindow, 1000, day, 1, 1
	g.Replicas, g.Cache, g.bursts, g.shortest = 1, false, []int{8}, 50*ms
}

// editFallbackRate also raises the policy_version, so that the ledger can count the new policy on its own.
func (g *generator) editFallbackRate() {
	g.addFallbackRate()
	g.Edits, g.counts, g.bursts = nil, []int{50}, []int{8}
	next := g.Policies[0]
	next.Version, next.From, next.FallbackRate = 2, g.addEdit(edit{}), pick[float64](g, 3, 10)
	g.Policies[0].Until = next.From
	g.Policies = append(g.Policies, next)
}

func (g *generator) calmPair() {
	g.plainAndCalm()
	g.policies, g.counts, g.windows = []int{2}, []int{20, 30}, []time.Duration{time.Minute, time.Hour}
}

// allowlistInReplacer exempts a user from a policy, which still replaces the other one.
func (g *generator) allowlistInReplacer() {
	last := &g.Policies[1]
	last.ID, last.Path, last.Replaces, g.Edits = policyIDs[1], "/a", policyIDs[0], nil
	g.addEdit(edit{Policy: last.ID, Always: "admit", IsOverride: true, Users: []int{0, 1}})
}

// addRivalOverrides adds one override for all users and one for two of them, in either order. The later one wins.
func (g *generator) addRivalOverrides() {
	p := g.Policies[0]
	forAll := edit{At: g.traffic / 10, Policy: p.ID, Limit: 2 * p.Limit, IsOverride: true}
	forSome := edit{At: g.traffic / 4, Policy: p.ID, Limit: 3 * p.Limit, IsOverride: true, Users: []int{0, 1}}
	if g.Edits = []edit{forAll, forSome}; g.oneIn(2) {
		forAll.At, forSome.At = forSome.At, forAll.At
		g.Edits = []edit{forSome, forAll}
	}
}

func (g *generator) quotasInOutage() {
	g.longOutage()
	g.policies, g.costs, g.counts = []int{3}, []cost{plain}, []int{10, 20}
}

// addSmallQuotas lets quotas deny the requests for one path, while the first policy has room for those of the other.
func (g *generator) addSmallQuotas() {
	g.makeQuotas()
	for i := 1; i < len(g.Policies); i++ {
		g.Policies[i].Path, g.Policies[i].Limit = "/a", 2
	}
	g.Policies[0].Limit = 10
}

func (g *generator) calmQuotas() {
	g.plainAndCalm()
	g.policies, g.counts, g.lostEnds = []int{3}, []int{20, 30}, []float64{0}
	g.runs = []time.Duration{5 * ms, 100 * ms}
}

// addSlotBesideQuotas lets the quotas deny requests that have taken a slot.
func (g *generator) addSlotBesideQuotas() {
	g.addSmallQuotas()
	p := &g.Policies[0]
	p.Limit, p.Running, p.ForAtMost, p.BlockFor = 100, 1, 10*time.Minute, 0
}

// addUnequalQuotas lets one quota pay for the usage that an exhausted one must not be charged.
func (g *generator) addUnequalQuotas() {
	g.makeQuotas()
	g.Policies[0].Limit, g.Policies[0].Running, g.Policies[0].ForAtMost = 100, 0, 0
	for i, limit := range []int64{500, 2000} {
		p := &g.Policies[1+i]
		p.Path, p.Cost, p.Tokens, p.Limit = "", reported, pick[int64](g, 0, 200), limit
	}
}

// longRequests overlap, and some outlast their slots.
func (g *generator) longRequests() {
	g.plainAndCalm()
	g.policies, g.counts, g.bursts, g.runs = []int{1}, []int{20, 30}, []int{1}, []time.Duration{8 * time.Second}
}

func (g *generator) addBriefSlots() {
	p := &g.Policies[0]
	p.Limit, p.Running, p.ForAtMost, p.BlockFor = 100, pick[int64](g, 2, 3), 3*time.Second, 0
}

func (g *generator) plainCosts() { g.costs = []cost{plain} }

func (g *generator) writeByHand() { g.HandWritten, g.EndsGoBack = true, false }

// windowEdges lets requests with an estimate outlast their windows.
func (g *generator) windowEdges() {
	g.policies, g.costs, g.faults = []int{1}, []cost{login, reported}, []world.FaultKind{""}
	g.windows, g.runs = []time.Duration{2 * time.Second, 5 * time.Second}, []time.Duration{5 * ms, 5 * ms, 4 * time.Second}
	g.counts, g.tokens, g.statuses = []int{30, 50}, []int64{0, 0, 610, 900}, [][]int{{401, 401, 400}}
}

func (g *generator) useWindow() {
	p := &g.Policies[0]
	p.Algorithm, p.Running, p.ForAtMost, p.BlockFor = pick(g, fixedWindow, slidingWindow), 0, 0, 0
}

func (g *generator) movingSlots() {
	g.twoMasters()
	g.faults = []world.FaultKind{world.MoveSlots}
}

// timeouts lets Redis hang while users are over a limit that fails open.
func (g *generator) timeouts() {
	g.policies, g.costs, g.failsOpen = []int{1}, []cost{plain}, []bool{true}
	g.faults, g.lengths = []world.FaultKind{world.Freeze, world.ClientPause}, []time.Duration{100 * ms}
	g.counts, g.bursts, g.nearEdges = []int{40}, []int{1, 2}, 0.6
}

// failovers lets requests end in the last moments of a master.
func (g *generator) failovers() {
	g.topologies, g.faults = []world.Topology{world.Sentinel}, []world.FaultKind{world.CrashFailover, world.FreezeFailover}
	g.policies, g.lags, g.nearEdges = []int{1}, []time.Duration{50 * ms, 500 * ms}, 0.2
	g.counts, g.runs, g.lostEnds = []int{60}, []time.Duration{time.Second}, []float64{0}
}

func (g *generator) addSlots() {
	p := &g.Policies[0]
	p.Limit, p.Running, p.ForAtMost = 100*p.Limit, 3, 10*time.Minute
}

// brokenConnections loses the replies to refunds, in buckets that have other usage.
func (g *generator) brokenConnections() {
	g.faults, g.lengths, g.nearEdges = []world.FaultKind{world.DropAfter}, []time.Duration{100 * ms}, 0.6
	g.policies, g.costs, g.counts = []int{1}, []cost{reported}, []int{6, 10}
	g.runs, g.tokens = []time.Duration{8 * time.Second}, []int64{30, 130}
}

func (g *generator) deniedBeforeAnEdit() {
	g.Cache, g.policies, g.costs, g.faults = true, []int{1}, []cost{plain}, []world.FaultKind{""}
	g.counts, g.nearEdges = []int{20, 40}, 0.6
}

func (g *generator) raiseLimit() {
	g.Edits = []edit{{At: g.traffic / 2, Policy: g.Policies[0].ID, Limit: 100, IsOverride: g.oneIn(2)}}
}

// deferredReports lets users go on through an outage that outlasts the ten seconds in which a report goes to every limit.
func (g *generator) deferredReports() {
	g.topologies = []world.Topology{world.Standalone, world.Standalone, world.Cluster}
	g.faults, g.failsOpen = []world.FaultKind{world.Restart, world.RefuseWrites}, []bool{true}
	g.traffic, g.lengths = time.Minute, []time.Duration{time.Minute}
	g.policies, g.costs = []int{1, 1, 2}, []cost{login, reported, reported}
	g.windows, g.counts = []time.Duration{20 * time.Second, 5 * time.Minute, 30 * time.Minute}, []int{0, 10, 30}
}

func (g *generator) addLongLimit() {
	if p := &g.Policies[0]; !g.oneIn(3) {
		p.Second = rateLimit{Algorithm: g.drawAlgorithm(), Limit: 20 * p.Limit, Window: day}
	}
}

// calm has few faults, so that nearly every answer is judged exactly.
func (g *generator) calm() {
	g.topologies = []world.Topology{world.Standalone, world.Standalone, world.Standalone, world.Cluster}
	g.faults = []world.FaultKind{"", "", "", "", "", world.Restart, world.Freeze}
	g.policies, g.counts, g.Replicas = []int{1, 1, 2}, []int{6, 10, 20, 30}, pick(g, 1, 2)
	g.windows = []time.Duration{3 * time.Second, 7 * time.Second, time.Minute, time.Hour}
}

func (g *generator) plainAndCalm() {
	g.calm()
	g.plainCosts()
}

// plainInOutage lets the buckets of the fallback limiters refill, and their windows end.
func (g *generator) plainInOutage() {
	g.longOutage()
	g.plainCosts()
	g.shortest, g.counts, g.windows = g.traffic, []int{10, 30, 50}, []time.Duration{2 * time.Second, 5 * time.Second}
}

// idleGaps lets buckets refill and windows end between spells of traffic.
func (g *generator) idleGaps() {
	g.calm()
	g.gaps, g.counts, g.costs = pick(g, 1, 2, 2), []int{10, 20, 30}, []cost{plain, plain, login, reported}
	g.windows = []time.Duration{time.Minute, 7 * time.Minute, time.Hour, 6 * time.Hour, day, week}
}

func (g *generator) addEndingBlock() {
	p := &g.Policies[0]
	p.Window, p.BlockFor, p.Running = pick(g, 2*time.Second, 5*time.Second), pick(g, 3*time.Second, time.Minute, 2*time.Hour), 0
	p.Limit = max(2, p.Limit/2)
}

func (g *generator) addExpiringSlots() {
	p := &g.Policies[0]
	p.Limit, p.Running, p.ForAtMost, p.BlockFor = 20*p.Limit, pick[int64](g, 1, 2, 5), pick(g, time.Minute, 10*time.Minute), 0
	p.Window, g.lostEnds = p.ForAtMost, []float64{0.2, 0.5}
}

func (g *generator) overlappingFaults() {
	g.faults, g.overlaps, g.lengths = allFaults, []int{2, 3}, []time.Duration{time.Second, 4 * time.Second}
}

// outageOfMinutes outlasts some of what waits for Redis. Those minutes are slow to simulate, so it has one replica.
func (g *generator) outageOfMinutes() {
	g.topologies, g.Replicas, g.policies, g.overlaps = []world.Topology{world.Standalone}, 1, []int{1}, []int{0}
	g.faults, g.failsOpen = []world.FaultKind{world.Restart, world.Restart, world.RefuseWrites, world.Freeze}, []bool{true, true, false}
	g.shortest = pick(g, 40*time.Second, 90*time.Second, 4*time.Minute)
	g.traffic, g.counts, g.costs = g.shortest*8/5, []int{10, 20, 30}, []cost{plain, login, reported, reported}
	g.windows, g.nearEdges = []time.Duration{time.Minute, time.Hour, day, day}, 0.15
}

// longestOutage outlasts all that waits for Redis.
func (g *generator) longestOutage() {
	g.outageOfMinutes()
	g.shortest, g.traffic = 11*time.Minute, 17*time.Minute
}

// denialRuns lets users go on after a denial, quickly or slowly, so that the cache of denials answers most requests.
func (g *generator) denialRuns() {
	g.calm()
	g.Cache, g.policies, g.costs = true, []int{2, 2, 3}, []cost{plain, plain, plain, plain, plain, login, reported}
	g.faults, g.lostEnds = append(g.faults, "", "", "", "", "", "", ""), []float64{0}
	g.counts, g.bursts, g.spreads = []int{0, 30, 50}, []int{12, 25}, []time.Duration{200 * ms, 2 * time.Second, 5 * time.Second}
	g.windows = []time.Duration{time.Second, 3 * time.Second, 7 * time.Second, time.Minute, time.Hour}
	g.runs = []time.Duration{5 * ms, 5 * ms, 500 * ms}
}

// mixLimits lets the policies run out one after the other.
func (g *generator) mixLimits() {
	for i := range g.Policies {
		if p := &g.Policies[i]; p.Cost == plain {
			p.Limit, p.Running, p.ForAtMost = pick[int64](g, 5, 5, 6, 8, 12, 40), 0, 0
		}
	}
}

// addShortBlock lets a limit call for a longer wait than its block, or for none.
func (g *generator) addShortBlock() {
	g.Policies = g.Policies[:1+g.IntN(2)]
	p := &g.Policies[0]
	p.Cost, p.Tokens, p.Limit, p.Resets, p.Running, p.ForAtMost = plain, 1, 5, false, 0, 0
	p.Window, p.BlockFor = pick(g, time.Minute, time.Hour), pick(g, 3*time.Second, 20*time.Second)
}

// denialsBesideRefunds lets a bucket regain room while a replica has cached its denial.
func (g *generator) denialsBesideRefunds() {
	g.denialRuns()
	g.policies, g.costs, g.faults, g.windows = []int{1, 1, 2}, []cost{plain}, []world.FaultKind{""}, []time.Duration{time.Hour}
	g.runs, g.tokens, g.pages = []time.Duration{500 * ms, 3 * time.Second}, []int64{0, 2, 30, 30}, pick(g, []int64{2}, []int64{1, 2, 3})
}

func (g *generator) refundsAcrossWindows() {
	g.denialsBesideRefunds()
	g.windows, g.spreads, g.bursts = []time.Duration{2 * time.Second, 3 * time.Second}, []time.Duration{30 * ms}, []int{1, 3}
}

func (g *generator) addRefunds() {
	g.mixLimits()
	p := &g.Policies[0]
	p.ByPages, p.Refunds, p.Tokens, p.Limit, p.BlockFor = true, true, 1, 6, 0
}

// rateInOutage sends about as much as a fallback rate allows, for all kinds of cost.
func (g *generator) rateInOutage() {
	g.longOutage()
	g.policies, g.costs, g.counts = []int{1, 1, 2}, []cost{plain, login, reported}, []int{0, 20, 40}
	g.shortest, g.bursts, g.Replicas = g.traffic, []int{1, 2, 8}, pick(g, 1, 1, 2)
}

func (g *generator) failOpen() {
	g.Policies = g.Policies[:1]
	p := &g.Policies[0]
	p.FailsOpen, p.Window, p.BlockFor, g.counts = true, time.Hour, 0, []int{10, 20}
}

// leaveRoomForSmallCosts lets Redis deny high costs before a low one times out.
func (g *generator) leaveRoomForSmallCosts() {
	g.failOpen()
	p := &g.Policies[0]
	p.ByPages, p.Tokens, p.Limit, p.Running, p.ForAtMost = true, 1, 9, 0, 0
	g.Replicas, g.pages = 1, []int64{5, 5, 5, 5, 1, 2}
}

// leaveFewTokens often lets the request after the last token be the one that times out.
func (g *generator) leaveFewTokens() {
	g.failOpen()
	p := &g.Policies[0]
	p.Tokens, p.Limit, p.Running, p.ForAtMost = 1, pick[int64](g, 1, 2), 0, 0
	g.Replicas, g.counts, g.bursts, g.nearEdges = 1, []int{3, 4}, []int{1}, 0.9
}

func (g *generator) addResets() {
	p := &g.Policies[0]
	p.Resets, p.Window, p.BlockFor, p.Running, p.ForAtMost = true, time.Hour, 0, 0, 0
	g.statuses, g.runs, g.counts = [][]int{{401, 401, 200}}, []time.Duration{3 * time.Second}, []int{6, 10}
}

// hotBesideCold sends a few requests of a hot key to a second policy too, which has prefetched nothing.
func (g *generator) hotBesideCold() {
	g.hotKeysAtLimit()
	g.policies, g.faults, g.windows = []int{2}, []world.FaultKind{""}, []time.Duration{time.Hour}
	g.Replicas, g.counts, g.spreads = 1, []int{0, 60}, []time.Duration{200 * ms}
}

func (g *generator) addColdPolicy() {
	g.raisePlainLimits()
	first := &g.Policies[0]
	first.Tokens, first.Limit, g.Policies[1].Path = pick[int64](g, 2, 3), 2000, "/a"
}

func (g *generator) usageInOutage() {
	g.rateInOutage()
	g.policies, g.costs, g.counts, g.bursts = []int{1}, []cost{reported}, []int{0, 10, 20}, []int{2, 4}
	g.runs = []time.Duration{5 * ms, 100 * ms}
}

func (g *generator) plainRateInOutage() {
	g.rateInOutage()
	g.policies, g.costs = []int{1, 2, 2}, []cost{plain}
}

// addFallbackRates gives the first policy a fallback rate, and often a block. The second keeps its own limits, or gets one too.
func (g *generator) addFallbackRates() {
	// Such a rate needs fail_open, and its bucket outlasts a new policy_version, which the ledger does not know.
	flips := slices.ContainsFunc(g.Edits, func(e edit) bool { return e.FlipsFailMode })
	if flips || slices.ContainsFunc(g.Policies, func(p policy) bool { return p.From > 0 }) {
		return
	}
	for i := range g.Policies {
		if p := &g.Policies[i]; !p.Quota && (i == 0 || g.oneIn(2)) {
			p.FailsOpen, p.FallbackRate = true, pick(g, 0.25, 1, 2, 3, 5, 8)
			if p.Cost == reported { // A higher estimate takes the tokens of a whole second.
				p.Tokens, p.FallbackRate = pick[int64](g, 0, 1, 2, p.Tokens), 3*p.FallbackRate
			}
		} else if p.Cost == plain {
			p.Limit *= 2
		}
	}
	first := &g.Policies[0]
	if g.oneIn(2) && !first.Quota && !first.Shadow && first.Charge == "" {
		first.BlockFor = time.Hour
	}
	if g.oneIn(3) {
		first.Status, first.Jitter = 402, 2*time.Second
	}
}

// slotsInOutage lets requests end in a replica that lacks Redis, which asks Envoy to repeat their ends.
func (g *generator) slotsInOutage() {
	g.topologies, g.policies, g.costs = []world.Topology{world.Standalone}, []int{1, 1, 2}, []cost{plain}
	g.faults, g.lengths = []world.FaultKind{world.Partition, world.Partition, world.Restart}, []time.Duration{8 * time.Second}
	g.counts, g.bursts, g.runs, g.lostEnds = []int{0, 30, 50}, []int{1, 4}, []time.Duration{500 * ms, 2 * time.Second}, []float64{0}
	g.failsOpen, g.EndsGoBack = []bool{true, true, false}, g.oneIn(2)
}

func (g *generator) addSlotsOnly() {
	for i := range g.Policies {
		p := &g.Policies[i]
		p.Limit, p.Running, p.ForAtMost, p.BlockFor = 200, pick[int64](g, 1, 2, 3), 10*time.Minute, 0
	}
}

// draw returns the scenario of a seed.
func draw(seed uint64) scenario {
	g := &generator{
		Rand:       rand.New(rand.NewPCG(seed, 1)),
		traffic:    10 * time.Second,
		topologies: []world.Topology{world.Standalone, world.Standalone, world.Sentinel, world.Cluster},
		faults:     append([]world.FaultKind{"", world.Freeze, world.ClientPause, world.Restart, world.RefuseWrites}, allFaults...),
		lags:       []time.Duration{0, 5 * ms, 500 * ms},
		lengths:    []time.Duration{100 * ms, time.Second, 4 * time.Second, 4 * time.Second, 15 * time.Second},
		policies:   []int{1, 1, 2, 2, 3},
		costs:      []cost{plain, login, login, reported, reported},
		overlaps:   []int{0, 0, 0, 0, 0, 0, 1},
		paths:      []string{"/a", "/a", "/b"},
		pages:      []int64{0},
		windows:    []time.Duration{time.Minute, 10 * time.Minute, time.Hour, day, day},
		failsOpen:  []bool{false, true},
		counts:     []int{3, 5, 6, 10, 20, 40},
		statuses:   [][]int{{200}, {200, 401}, {401, 401, 401, 200}, {401, 400, 400}},
		bursts:     []int{1, 1, 2, 8},
		spreads:    []time.Duration{ms, ms, 30 * ms, 150 * ms},
		runs:       []time.Duration{5 * ms, 500 * ms, 8 * time.Second},
		lostEnds:   []float64{0, 0, 0, 0, 0, 0.2},
		tokens:     []int64{0, 30, 130, 200, 350, 610},
		nearEdges:  0.3,
	}
	g.Replicas, g.Cache, g.EndsGoBack = 1+g.IntN(3), g.oneIn(2), !g.oneIn(4)
	if g.oneIn(12) {
		g.gaps = 1
	}
	theme := themeOf(seed)
	if theme.narrow != nil {
		theme.narrow(g)
	}
	g.Redis = pick(g, g.topologies...)
	failsOpen := pick(g, g.failsOpen...)
	for i := range pick(g, g.policies...) {
		g.Policies = append(g.Policies, g.drawPolicy(i, failsOpen))
	}
	if g.oneIn(5) && theme.vary == nil {
		g.Edits = []edit{{At: g.upTo(g.traffic), Stagger: pick(g, 0, 500*ms)}}
	}
	if theme.adjust != nil {
		theme.adjust(g)
	}
	g.drawFaults()
	g.vary(theme.vary)
	g.drawStart()
	for user := range users {
		g.drawRequests(user)
	}
	var idle time.Duration
	for i := range g.gaps {
		idle += g.addGap(idle + g.traffic*time.Duration(i+1)/time.Duration(g.gaps+1))
	}
	g.avoidEdits()
	slices.SortStableFunc(g.Requests, func(a, b world.Request) int { return cmp.Compare(a.At, b.At) })
	for i := range g.Policies {
		p := &g.Policies[i]
		p.Selector, p.ByNetwork = pick[selector](g, "", "span", "agent", "metadata"), !g.HandWritten && !g.IsSharded && g.oneIn(4)
		p.IgnoresCase = !p.ByNetwork && g.oneIn(3)
		if !g.hasEdits(p) && p.MaxDelay == 0 && p.Limit <= 5000 && g.oneIn(5) {
			p.Written = pick(g, higherLimit, higherRate)
		}
	}
	g.addPrices()
	return g.scenario
}

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// upTo returns a positive time, in steps that are short to write.
func (g *generator) upTo(d time.Duration) time.Duration {
	const step = 100 * time.Microsecond
	return step * time.Duration(1+g.Int64N(max(1, int64(d/step))))
}

// themeOf takes the themes in turn, so that any 232 consecutive seeds have all of them.
func themeOf(seed uint64) theme {
	weighted := combinations()
	for _, t := range themes {
		weighted = append(weighted, slices.Repeat([]theme{t}, t.weight)...)
	}
	return weighted[seed%uint64(len(weighted))]
}

var policyIDs = []string{"first", "second", "third"}

func (g *generator) drawPolicy(i int, failsOpen bool) policy {
	p := policy{ID: policyIDs[i], Cost: pick(g, g.costs...), Tokens: 1, FailsOpen: failsOpen, HidesHeaders: g.oneIn(12)}
	p.Limit, p.Algorithm = 5, pick(g, slidingWindow, slidingWindow, fixedWindow, tokenBucket, tokenBucket)
	p.Window = pick(g, g.windows...)
	switch p.Cost {
	case plain:
		p.Tokens = pick[int64](g, 1, 1, 1, 2)
	case login:
		p.Resets = g.oneIn(3)
	case reported:
		p.Tokens, p.Limit = pick[int64](g, 0, 200, 200, 200), pick[int64](g, 1000, 1000, 5000)
	}
	if g.oneIn(4) {
		p.Running, p.ForAtMost = pick[int64](g, 1, 3), pick(g, 3*time.Second, 10*time.Minute, 10*time.Minute)
	}
	if g.oneIn(3) {
		p.BlockFor = pick(g, 3*time.Second, time.Hour, time.Hour)
	}
	if g.oneIn(8) {
		p.Status, p.Jitter = pick(g, 401, 402, 403), 2*time.Second
	}
	if i > 0 && g.oneIn(8) {
		p.FailsOpen = !failsOpen
	}
	if i > 0 && g.oneIn(2) {
		p.Path = "/a"
		if g.oneIn(3) {
			p.ID = teamPrefix + p.ID
		}
	}
	return p
}

func (g *generator) drawAlgorithm() algorithm {
	return pick(g, slidingWindow, fixedWindow, tokenBucket)
}

// drawFaults draws faults that follow each other, and then some that overlap those. Most histories have only one kind.
func (g *generator) drawFaults() {
	kinds := []world.FaultKind{g.drawKind(g.faults)}
	if g.oneIn(4) {
		kinds = append(kinds, g.drawKind(g.faults))
	}
	for at := g.upTo(g.traffic / 3); at < g.traffic && len(g.Faults) < 3; {
		f := g.newFault(pick(g, kinds...), at)
		if f.Kind == "" {
			break
		}
		g.Faults = append(g.Faults, f)
		at += f.For + time.Second + g.upTo(g.traffic/2)
	}
	for range pick(g, g.overlaps...) {
		g.overlapFault()
	}
}

func (g *generator) newFault(kind world.FaultKind, at time.Duration) world.Fault {
	f := world.Fault{Kind: kind, At: at, For: g.shortest + g.upTo(pick(g, g.lengths...))}
	if g.Redis == world.Cluster {
		f.Master = g.IntN(2)
	}
	switch f.Kind {
	case world.Delay, world.DropBefore, world.DropAfter: // Replicas reconnect all the time, which is slow to simulate.
		f.For = min(f.For, g.upTo(time.Second))
	case world.Partition, world.ReplicaDeath:
		f.Replica = g.IntN(g.Replicas)
	case world.ReplicaStop: // The old process has exited before the new one starts.
		f.Replica, f.For = g.IntN(g.Replicas), f.For+500*ms
	case world.CrashFailover, world.FreezeFailover:
		f.Lag = pick(g, g.lags...)
	default:
	}
	return f
}

// drawKind returns a kind of fault that the topology can have.
func (g *generator) drawKind(from []world.FaultKind) world.FaultKind {
	for {
		if kind := pick(g, from...); isPossible(kind, g.Redis) {
			return kind
		}
	}
}

func isPossible(kind world.FaultKind, redis world.Topology) bool {
	switch kind {
	case world.CrashFailover, world.FreezeFailover:
		return redis != world.Standalone
	case world.MoveSlots:
		return redis == world.Cluster
	case world.RestartEmpty:
		return redis == world.Standalone
	default:
		return true
	}
}

// drawRequests gives a user habits, and then requests in bursts.
func (g *generator) drawRequests(user int) {
	burst, spread := pick(g, g.bursts...), pick(g, g.spreads...)
	statuses := pick(g, g.statuses...)
	hangUps, lostEnds := pick(g, 0, 0, 0.3), pick(g, g.lostEnds...)
	runs := map[int]time.Duration{200: pick(g, g.runs...), 400: min(pick(g, g.runs...), pick(g, g.runs...))}
	runs[401] = max(pick(g, g.runs...), pick(g, g.runs...))
	variation, keepsPath := pick[time.Duration](g, 1, 10), g.oneIn(3)
	for left := pick(g, g.counts...); left > 0; {
		at, path := g.drawMoment(), pick(g, g.paths...)
		for range min(left, 1+g.IntN(burst)) {
			if !keepsPath {
				path = pick(g, g.paths...)
			}
			q := world.Request{At: at + g.upTo(spread), User: user, Path: path, Pages: pick(g, g.pages...)}
			q.LacksTokens = g.Float64() < g.lacksTokens
			q.Replica, q.EndReplica = g.IntN(g.Replicas), g.IntN(g.Replicas)
			q.Status, q.Tokens, q.LosesEnd = pick(g, statuses...), pick(g, g.tokens...), g.Float64() < lostEnds
			q.Runs = runs[q.Status] - g.upTo(runs[q.Status]/variation)
			if end := g.drawMoment(); g.oneIn(5) && end > q.At && end-q.At < slices.Max(g.runs) {
				q.Runs = end - q.At
			}
			if g.Float64() < hangUps {
				q.HangsUp = g.upTo(pick(g, 2*ms, 25*ms))
			}
			q.CannotWait = g.cannotWait > 0 && g.Float64() < g.cannotWait
			g.Requests = append(g.Requests, q)
			left--
		}
	}
}

// drawMoment returns a time that is often close to an edit, or to the start or end of a fault.
func (g *generator) drawMoment() time.Duration {
	var edges []time.Duration
	for _, f := range g.Faults {
		edges = append(edges, f.At, f.At+f.For)
	}
	for _, e := range g.Edits {
		edges = append(edges, e.At)
	}
	edges = slices.DeleteFunc(edges, func(at time.Duration) bool { return at > 2*g.traffic })
	if len(edges) == 0 || g.Float64() > g.nearEdges {
		return g.upTo(g.traffic)
	}
	near := pick(g, 3*ms, 60*ms)
	return max(0, pick(g, edges...)-near+g.upTo(2*near))
}
