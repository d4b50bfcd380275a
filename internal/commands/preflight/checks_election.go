package preflight

import (
	"cmp"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// reachNodes is what to do if a Sentinel gets no answer from a data node.
const reachNodes = "if the data node is running, open the network path from the Sentinel to it, and check that " +
	"it has the Sentinels' ACL user, with the password in sentinel auth-pass"

// checkElection says which replica would be promoted if the master died now. Any Sentinel may lead the failover, and
// chooses by what it sees itself.
func checkElection(d *deployment, f *findings) {
	all := len(slices.DeleteFunc(d.followers(), func(n *server) bool { return n.address == d.master }))
	for _, s := range f.answered(d.sentinels, "SENTINEL REPLICAS") {
		if known := len(s.replicas); known < all && len(s.master) > 0 {
			r := f.warn(s.address, "knows %d of %s, and can promote only those", known, english.Plural(all, "replica", ""))
			r.Remedy = "wait 10 s, which is how often a Sentinel asks the master for its replicas. If that does not help, " +
				"let the Sentinel's ACL user at the master send INFO"
		}
		if slices.Contains(s.master.Flags(), "s_down") {
			r := f.warn(s.address, "reports the master as down")
			r.Remedy = reachNodes
		}
	}
	sentinels := slices.DeleteFunc(up(d.sentinels), func(s *server) bool { return len(s.replicas) == 0 })
	if len(sentinels) == 0 {
		return
	}
	// A Sentinel without a candidate still votes, so one that has a candidate is elected sooner or later. That is a
	// warning. The first Sentinel's view fails regardless, because scripts rely on that exit code.
	able, _ := sentinels[0].candidates()
	for _, s := range sentinels {
		checkCandidates(f, s, len(able) == 0)
	}
}

// checkCandidates judges the choice that one Sentinel has.
func checkCandidates(f *findings, s *server, failIfNone bool) {
	able, unable := s.candidates()
	refusals, remedy := "", f.check.remedy
	for _, c := range unable {
		refusals += "; " + c.address + " " + c.refusal
		if c.unreachable {
			remedy = reachNodes
		}
	}
	switch {
	case len(able) == 0 && failIfNone:
		f.add(report.Fail, s.address, remedy, "no replica could be promoted"+refusals)
	case len(able) == 0:
		f.add(report.Warn, s.address, remedy,
			"could promote no replica, so a failover waits until another Sentinel is elected, which can take minutes"+refusals)
	case len(able) == 1 && len(unable) > 0:
		f.add(report.Warn, s.address, remedy, "only "+able[0].address+" could be promoted"+refusals)
	default:
		f.pass("%s would be chosen now (priority %d)%s", able[0].address, able[0].priority, refusals)
	}
}

// candidates returns the replicas that a Sentinel could promote, the best one first, and the others by address.
func (s *server) candidates() (able, unable []candidate) {
	for _, r := range s.replicas {
		if c := newCandidate(r, milliseconds(s.master, "down-after-milliseconds")); c.refusal == "" {
			able = append(able, c)
		} else {
			unable = append(unable, c)
		}
	}
	slices.SortFunc(able, compareCandidates)
	slices.SortFunc(unable, func(a, b candidate) int { return cmp.Compare(a.address, b.address) })
	return able, unable
}

// candidate is a replica in an election.
type candidate struct {
	address string
	// refusal says why the replica cannot be promoted. unreachable is set if it does not answer the Sentinel.
	refusal     string
	unreachable bool
	// The lower priority wins, then the higher offset in the replication stream, then the smaller run ID.
	priority, offset int64
	runID            string
}

func compareCandidates(a, b candidate) int {
	return cmp.Or(cmp.Compare(a.priority, b.priority), cmp.Compare(b.offset, a.offset), cmp.Compare(a.runID, b.runID))
}

// newCandidate returns a replica as a Sentinel describes it.
func newCandidate(r redisconn.Fields, downAfter time.Duration) candidate {
	c := candidate{
		address: endpoint(r), runID: r["runid"],
		priority: r.Int("slave-priority"), offset: r.Int("slave-repl-offset"),
	}
	switch flags := r.Flags(); {
	case slices.Contains(flags, "s_down"):
		c.refusal, c.unreachable = "is down", true
	// Sentinel asks for INFO every 10 s, and gives up on a replica after three times without an answer.
	case slices.Contains(flags, "disconnected"), milliseconds(r, "info-refresh") > 30*time.Second:
		c.refusal, c.unreachable = "cannot be reached", true
	case c.priority == 0:
		c.refusal = "has priority 0"
	case milliseconds(r, "master-link-down-time") > 10*downAfter:
		c.refusal = "has been disconnected from the master for too long"
	}
	return c
}
