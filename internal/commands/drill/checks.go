package drill

import (
	"fmt"
	"slices"
	"time"
)

const (
	// settling is how long after T5 single decisions may still go without Redis: the circuit breaker lets one request
	// through before it lets all.
	settling = Time(time.Second)
	// strays is the share of decisions that may go without Redis when all is well: the budget is short, and a machine
	// that is busy with Redis, the service and the load does not always keep it.
	strays = 0.01
)

// checks is a list that is being made.
type checks []Check

func (c *checks) add(passed bool, name, got, want string, args ...any) {
	*c = append(*c, Check{Name: name, Got: got, Want: fmt.Sprintf(want, args...), Passed: passed})
}

func (c *checks) within(name string, took, bound Time) {
	c.add(took <= bound, name, took.String(), "within %v", bound)
}

// checkAnswers judges what callers were answered.
func (r *recording) checkAnswers() checks {
	var list checks
	if len(r.Streams) > 0 {
		outside, example := r.outsideTable()
		list.add(outside == 0 && len(r.answers) > 0, "answers outside the decision table", fmt.Sprint(outside)+example,
			"0 of %d", len(r.answers))
		slowest, bound := r.Slowest.String(), r.Budget+Time(r.cfg.Margin)
		if r.Worst > r.Slowest {
			slowest += fmt.Sprintf(", and %v with the delays of this machine", r.Worst)
		}
		list.add(r.Slowest <= bound, "no decision later than the budget and its margin", slowest,
			"at most %v (budget %v, margin %v)", bound, r.Budget, Time(r.cfg.Margin))
	}
	if r.drill.outcome() != 0 {
		list.add(r.MaxInFlight <= maxInFlight && len(r.service) > 0, "decisions in flight",
			fmt.Sprintf("%d in %d looks", r.MaxInFlight, len(r.service)), "at most %d", maxInFlight)
	}
	for _, a := range r.Admissions {
		list.add(float64(a.Admitted) <= a.Limit+a.MayBeLost, "admissions of "+a.Stream,
			fmt.Sprintf("%d, over by %.0f", a.Admitted, a.Over),
			"at most %.0f, and %.0f that Redis may have forgotten", a.Limit, a.MayBeLost)
		got := map[bool]string{true: "it denies", false: "no denial was seen"}[a.DeniedAfter]
		list.add(a.DeniedAfter, "the limit of "+a.Stream+" is enforced in the end", got, "it denies")
	}
	for _, f := range r.Fallbacks {
		list.add(float64(f.Admitted) <= f.Bound, "emergency admissions of "+f.Stream, fmt.Sprint(f.Admitted),
			"at most %.0f", f.Bound)
	}
	for i, s := range r.Streams {
		if s.OtherMaster {
			list = append(list, r.checkRedisDecides("Redis decides "+s.Name+" throughout, on a master that is well", r.warm, i))
		}
	}
	return list
}

// checkOutcome judges what became of the topology, and when Redis decided again.
func (r *recording) checkOutcome() checks {
	var list checks
	outcome, m := r.drill.outcome(), r.Marks
	failover := outcome == Failover || outcome == FailoverUnseen
	if failover {
		promotions := r.promotions()
		list.within("a replica is promoted (T4-T0)", min(m.Promoted, m.Switch).Since(m.Fault), Time(r.cfg.promoteWithin()))
		list.add(promotions == 1, "one failover, not several", fmt.Sprint(promotions), "one promotion")
		if outcome == Failover {
			list.within("the new master decides (T5 after +switch-master)", r.AfterSwitch, Time(r.cfg.DecideWithin))
		} else {
			const reconnect = 5 * time.Second // the service looks in intervals for the Sentinels that it has lost
			list.within("the new master decides (T5 after mending)", m.Decided.Since(m.Mended),
				Time(r.cfg.DecideWithin+reconnect))
		}
	} else {
		got := r.lastLook(master)
		for _, e := range r.Events {
			if e.Name == eventLeader || e.means(eventPromoted) || e.means(eventSwitch) {
				got = fmt.Sprintf("%s by %s at %v", e.Name, e.Source, e.At)
			}
		}
		list.add(got == isMaster, "no failover happens", got, "%s stays a master", master)
	}
	list.within("all nodes are healthy (T6 after mending)", r.AfterMending, Time(settleWithin))
	if failover {
		old := r.lastLook(master)
		list.add(old == followsMaster, "the old master came back as a replica", old, followsMaster)
	}
	name, from := "Redis decides everything again", m.Decided
	switch outcome {
	case Unnoticed:
		name, from = "Redis decides throughout", r.warm-settling
	case Outage:
		from = m.Mended
	case Failover, FailoverUnseen: // m.Decided
	}
	if from != Never {
		list = append(list, r.checkRedisDecides(name, from+settling, everyStream))
	}
	return list
}

// outsideTable counts answers that the decision table does not have, errors and missing answers among them.
func (r *recording) outsideTable() (n int, example string) {
	for _, a := range r.answers {
		if !slices.Contains(resultsByReason[a.Reason], a.Result) {
			n++
			example = fmt.Sprintf(", such as %s %s at %v", a.Result, a.Reason, a.At)
		}
	}
	return n, example
}

// promotions counts the nodes that were made master. A second failover on the heels of the first moves the master to a
// replica that may not have followed yet.
func (r *recording) promotions() int {
	promoted := map[string]bool{}
	for _, e := range r.Events {
		if e.means(eventPromoted) {
			promoted[e.Text] = true
		}
	}
	return len(promoted)
}

// What lastLook may say.
const (
	isMaster      = "a master"
	followsMaster = "a replica whose link is up"
)

// lastLook says what became of a node when it last answered. A busy machine may have kept it from answering once.
func (r *recording) lastLook(name string) string {
	for _, nodes := range slices.Backward(r.nodes) {
		for _, s := range nodes {
			switch {
			case s.Name != name || s.Error != "":
			case s.Master:
				return isMaster
			case s.LinkUp:
				return followsMaster
			default:
				return "a replica whose link is down"
			}
		}
	}
	return "no look at it"
}

const everyStream = -1

// checkRedisDecides is about requests that were due from a moment on. Those that may have lost half of their budget to
// a stall of this machine are not held against the service.
func (r *recording) checkRedisDecides(name string, from Time, stream int) Check {
	all, degraded, excused := 0, 0, 0
	for _, a := range r.answers {
		if a.Due < from || stream != everyStream && a.Stream != stream {
			continue
		}
		all++
		switch {
		case ByRedis(a.Reason):
		case r.stalled(a) > r.Budget/2:
			excused++
		default:
			degraded++
		}
	}
	got := fmt.Sprintf("all but %d of %d", degraded, all)
	if excused > 0 {
		got += fmt.Sprintf(", and %d while this machine stalled", excused)
	}
	return Check{
		Name: name, Want: fmt.Sprintf("at least %.0f %% of them", 100*(1-strays)), Got: got,
		Passed: all > excused && float64(degraded) <= strays*float64(all),
	}
}
