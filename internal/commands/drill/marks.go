package drill

import (
	"math"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

// Sentinel's events that mark the steps of a failover.
const (
	eventSDown    = "+sdown"
	eventODown    = "+odown"
	eventLeader   = "+elected-leader"
	eventPromoted = "+promoted-slave"
	eventSwitch   = "+switch-master"
)

// clusterEvents are the changes that are seen in CLUSTER NODES, and Sentinel's events that they stand for.
var clusterEvents = map[string]string{
	"pfail":      eventSDown,    // a node does not hear another
	"fail":       eventODown,    // enough of them do not
	"taken-over": eventPromoted, // a node says itself that it has new slots
	"new-owner":  eventSwitch,   // another node knows of that
}

// means tells whether the event is, or stands for, that of Sentinel.
func (e Event) means(name string) bool { return e.Name == name || clusterEvents[e.Name] == name }

// marks finds them in what was seen.
func (r *recording) marks() Marks {
	m := Marks{Fault: Never, Mended: Never}
	for _, a := range r.Actions {
		switch a.Kind {
		case Injected:
			m.Fault = a.At
		case Mended:
			m.Mended = a.At
		}
	}
	if m.Fault == Never && r.drill.outcome() == 0 {
		m.Fault = r.firstTrouble()
	}
	if m.Mended == Never && r.drill.outcome() != 0 {
		m.Mended = m.Fault // it was over as soon as it had begun
	}
	m.SDown, m.ODown = r.event(m.Fault, eventSDown), r.event(m.Fault, eventODown)
	m.Leader = r.event(m.Fault, eventLeader)
	m.Promoted, m.Switch = r.event(m.Fault, eventPromoted), r.event(m.Fault, eventSwitch)
	m.Decided = r.decided(m)
	m.Healthy = r.healthy(m)
	return m
}

// event returns when the first of that name came after the fault. Sentinels miss replicas and each other, too; only
// what is about a master counts.
func (r *recording) event(fault Time, name string) Time {
	for _, e := range r.Events {
		aboutOther := (name == eventSDown || name == eventODown) && e.Kind != "master"
		if e.At >= fault && e.means(name) && !aboutOther {
			return e.At
		}
	}
	return Never
}

// firstTrouble stands for a fault that the drill did not cause: a master was missed, or Redis did not decide.
func (r *recording) firstTrouble() Time {
	trouble := r.event(0, eventSDown)
	for _, a := range r.answers {
		if !ByRedis(a.Reason) {
			trouble = min(trouble, a.Due)
		}
	}
	return trouble
}

// decided returns when Redis admitted a request again. After a failover the new master must have done it: the request
// was sent after the promotion, and answered after the service was last seen at the old master. Only steady streams
// count, since the service may deny from memory.
func (r *recording) decided(m Marks) Time {
	sent, answered := min(m.Promoted, m.Switch), r.leftOldMaster(m.Fault)
	if sent == Never && r.drill.outcome() == Outage {
		sent, answered = 0, m.Mended
	}
	for _, a := range r.answers {
		if a.Sent >= sent && a.At > answered && r.Streams[a.Stream].Steady && a.isAllowedByRedis() {
			return a.At
		}
	}
	return Never
}

// leftOldMaster returns the last moment at which the service was seen at the address that it had before the fault. That
// is Never if it stayed there, and the fault if it was not observed.
func (r *recording) leftOldMaster(fault Time) Time {
	old, left := "", fault
	for _, s := range r.service {
		switch {
		case s.At <= fault:
			old = s.Address
		case s.Address == old:
			left = s.At
		case s.Address != "":
			return left
		}
	}
	if old == "" {
		return fault
	}
	return Never
}

// healthy returns the first of three looks in a row that found all data nodes well, after the fault was mended and a
// replica promoted.
func (r *recording) healthy(m Marks) Time {
	from := m.Fault
	for _, t := range []Time{m.Mended, m.Promoted} {
		if t != Never {
			from = max(from, t)
		}
	}
	if r.drill.outcome() == 0 { // The fault of an attached drill can take effect long after its command has begun.
		for _, nodes := range r.nodes {
			if !r.whole(nodes) {
				from = max(from, nodes[0].At)
			}
		}
	}
	run := 0
	for i, nodes := range r.nodes {
		if nodes[0].At < from || !r.whole(nodes) {
			run = 0
			continue
		}
		if run++; run == 3 {
			return r.nodes[i-2][0].At
		}
	}
	return Never
}

// whole tells whether all nodes answer, there are as many masters as there should be, and all replicas follow closely.
// Masters have the script, too; a replica gets it when it is promoted.
func (r *recording) whole(nodes []nodeState) bool {
	want, masters, followers := 1, 0, 0
	if r.drill.On == Cluster {
		want = 3
	}
	for _, s := range nodes {
		if s.Error != "" || !s.Script && s.Master || !s.Master && !s.LinkUp {
			return false
		}
		followers += s.Followers
		if s.Master {
			masters++
		}
	}
	return masters == want && followers == len(nodes)-masters
}

// admissions counts what the limited buckets admitted.
func (r *recording) admissions(m Marks) []Admissions {
	var list []Admissions
	from, to := r.forgotten(m)
	enforced := m.Decided // from when on denials prove that the limit is
	if enforced == Never {
		enforced = m.Fault
	}
	for i, s := range r.Streams {
		if s.Limit == nil {
			continue
		}
		c := Admissions{Stream: s.Name, Window: to - from}
		first, last := Never, Time(0)
		for _, a := range r.answers {
			switch {
			case a.Stream != i:
			case a.Reason == failure.RateLimited.String():
				c.DeniedAfter = c.DeniedAfter || a.At >= enforced
			case a.Reason == failure.Allowed.String():
				c.Admitted++
				first, last = min(first, a.Sent), max(last, a.At)
				if a.At >= from && a.At < to {
					c.InWindow++
				}
			}
		}
		c.Limit = s.Limit.Burst + math.Ceil(s.Limit.PerSecond*max(0, last-first).Seconds())
		c.MayBeLost = min(s.Limit.Burst+math.Ceil(s.Limit.PerSecond*c.Window.Seconds()), float64(c.InWindow))
		c.Over = max(0, float64(c.Admitted)-c.Limit)
		list = append(list, c)
	}
	return list
}

// forgotten returns the part of the run whose writes Redis may have lost.
func (r *recording) forgotten(m Marks) (from, to Time) {
	switch {
	case r.drill.emptied && r.drill.outcome() == Outage:
		return 0, min(m.Mended, r.Length)
	case m.Promoted == Never && m.Switch == Never:
		return 0, 0
	default:
		return m.Fault - replicationLag, min(m.Fault+Time(r.drill.splitBrain), m.Decided)
	}
}

// fallbacks counts what fail_open endpoints admitted without Redis. Their buckets were charged some time between a
// request and its answer, so that the time is counted from the first request to the last answer.
func (r *recording) fallbacks() []Fallback {
	var list []Fallback
	for i, s := range r.Streams {
		if s.Fallback == 0 {
			continue
		}
		f := Fallback{Stream: s.Name}
		first, last := Never, Time(0)
		for _, a := range r.answers {
			if a.Stream != i || ByRedis(a.Reason) || a.Due < r.warm {
				continue
			}
			first, last = min(first, a.Sent), max(last, a.At)
			if a.Result == admitted {
				f.Admitted++
			}
		}
		f.Length = max(0, last-first)
		f.Bound = max(1, s.Fallback) + math.Ceil(s.Fallback*f.Length.Seconds())
		list = append(list, f)
	}
	return list
}

// recovered tells, while the run goes on, whether T6 has come.
func (r *recording) recovered() (done bool) {
	r.locked(func() { done = r.marks().Healthy != Never })
	return done
}

// enforced tells, while the run goes on, whether every limited bucket denies again.
func (r *recording) enforced() (done bool) {
	r.locked(func() {
		done = true
		for _, a := range r.admissions(r.marks()) {
			done = done && a.DeniedAfter
		}
	})
	return done
}

// lastVotes returns what every Sentinel answers to CKQUORUM now.
func (r *recording) lastVotes() map[string]bool {
	votes := map[string]bool{}
	r.locked(func() {
		for _, v := range r.Votes {
			votes[v.Sentinel] = v.OK
		}
	})
	return votes
}

// saw tells whether such an event has come since the fault.
func (r *recording) saw(name string) (seen bool) {
	r.locked(func() { seen = r.event(r.marks().Fault, name) != Never })
	return seen
}

// announced tells whether the address is that of the new master in the last +switch-master, which ends with it.
func (r *recording) announced(address string) (is bool) {
	r.locked(func() {
		for _, e := range r.Events {
			if e.Name == eventSwitch {
				is = strings.HasSuffix(e.Text, " "+strings.Replace(address, ":", " ", 1))
			}
		}
	})
	return is
}
