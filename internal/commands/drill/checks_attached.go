package drill

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

// checkAttached judges how an attached deployment has come out of the drill. It requires no failover and no return of
// the old master, because the drill does not know the fault.
func (r *recording) checkAttached(master string, before, end snapshot) {
	if len(r.Streams) > 0 {
		r.addCheck(r.checkPolicyMatches())
		r.addCheck(r.checkRedisDecidesAtTheEnd())
	} else {
		r.Unchecked = append(r.Unchecked, "what requests get, which needs --service")
	}
	if c, isKnown := checkMaster(before, end); isKnown {
		r.addCheck(c)
	} else {
		r.Unchecked = append(r.Unchecked, "whether there is a master, which needs INFO or SENTINEL MASTER")
	}
	if m := before.master(); m.err != nil {
		r.Unchecked = append(r.Unchecked, fmt.Sprintf("what the master %s says about itself: %v", m.address, m.err))
	}
	if c, isKnown := r.checkData(before, end); isKnown {
		r.addCheck(c)
	} else {
		r.Unchecked = append(r.Unchecked, "whether Redis has kept its data, which needs a master at the end, "+
			"GET for the service's keys, and the service's --redis-key-prefix")
	}
	if r.Marks.Switch != Never || before.master().address != end.master().address {
		return
	}
	if sentinel := r.sentinelWithoutQuorum(master); sentinel != "" && r.Marks.Promoted == Never {
		r.addCheck(Check{
			Name: "a failover is possible", Want: "a quorum of Sentinels",
			Got: sentinel + " marked the master as down and reported NOQUORUM: run preflight",
		})
	} else {
		r.Unchecked = append(r.Unchecked, "a failover, because none was seen")
	}
}

// sentinelWithoutQuorum returns one that has marked the master as down and has reported NOQUORUM. That does not count
// if another one has always had a quorum and the master, because then only the first was cut off.
func (r *recording) sentinelWithoutQuorum(master string) (sentinel string) {
	missedMaster, missedQuorum := map[string]bool{}, map[string]bool{}
	for _, e := range r.Events {
		if e.Name == eventSDown && e.Kind == "master" && strings.HasPrefix(e.Text, master+" ") {
			missedMaster[e.Source] = true
		}
	}
	for _, v := range r.Votes {
		missedQuorum[v.Sentinel] = missedQuorum[v.Sentinel] || !v.OK
		if missedMaster[v.Sentinel] && strings.Contains(v.Text, "NOQUORUM") {
			sentinel = v.Sentinel
		}
	}
	for other := range missedQuorum {
		if !missedQuorum[other] && !missedMaster[other] {
			return ""
		}
	}
	return sentinel
}

// skipsRedis tells whether the service has answered without needing Redis, as for a request that matches no policy.
func (a answer) skipsRedis() bool {
	return slices.ContainsFunc([]failure.Cause{
		failure.CauseUnmatched, failure.CauseExempt, failure.CauseBlocked, failure.CauseInvalid, failure.CauseCostAboveMax,
	}, func(c failure.Cause) bool { return c.String() == a.Cause })
}

func (r *recording) checkPolicyMatches() Check {
	c := Check{Name: "a policy counts the requests", Want: "all of them", Got: "all of them", Passed: true}
	skipped := 0
	for _, a := range r.answers {
		if a.skipsRedis() {
			skipped++
			c.Passed = false
			c.Got = fmt.Sprintf("%d of %d are %s: correct --domain or --ask", skipped, len(r.answers), a.Cause)
		}
	}
	return c
}

// checkRedisDecidesAtTheEnd looks at the last second, or at the part of it after T0 and T5. It allows for more timeouts
// than checkRedisDecides, because a second has few requests.
func (r *recording) checkRedisDecidesAtTheEnd() Check {
	const leastPercent = 90
	var from Time
	for _, a := range r.answers {
		from = max(from, a.Due-Time(time.Second))
	}
	if r.Marks.Decided != Never {
		from = max(from, r.Marks.Decided)
	} else if len(r.Actions) > 0 { // Without an injection, T0 may be a single timeout.
		from = max(from, r.Marks.Fault)
	}
	all, decided := 0, 0
	for _, a := range r.answers {
		switch {
		case a.At < from:
		case a.isFromRedis():
			all, decided = all+1, decided+1
		case r.stalled(a) <= r.Budget/2:
			all++
		}
	}
	c := Check{Name: "Redis decides at the end", Want: fmt.Sprintf("at least %d %%", leastPercent)}
	c.Got = "none of the last requests"
	if decided > 0 {
		c.Got, c.Passed = fmt.Sprintf("%d of the last %d requests", decided, all), 100*decided >= leastPercent*all
	}
	return c
}

// checkMaster relies on the Sentinels only if the drill cannot ask the master itself: they notice a failure late.
func checkMaster(before, end snapshot) (c Check, isKnown bool) {
	c = Check{Name: "there is a master at the end", Want: "one that accepts writes"}
	m := end.master()
	isDown := func(flag string) bool { return flag == "s_down" || flag == "o_down" || flag == "disconnected" }
	switch {
	case m.address == "":
		c.Got = "no Sentinel names one, and no data node is one"
		return c, before.master().info != nil
	case m.info != nil && m.info["role"] != "master":
		c.Got = m.address + " is a replica"
	case m.info["min_slaves_good_slaves"] == "0":
		c.Got = m.address + " refuses writes without a replica (min-replicas-to-write)"
	case m.isFull():
		c.Got = m.address + " refuses writes because its memory is full (maxmemory)"
	case m.info != nil:
		c.Got, c.Passed = m.address, true
	case !m.hasAnswered && before.node(m.address).hasAnswered:
		c.Got = m.address + " does not answer"
	case slices.ContainsFunc(end.announced.Flags(), isDown):
		c.Got = m.address + " is down, according to a Sentinel"
	default:
		c.Got, c.Passed = m.address+", according to a Sentinel", true
		c.Want = "one"
	}
	return c, true
}

func (n nodeSnapshot) isFull() bool {
	most, used := n.info.Int("maxmemory"), n.info.Int("used_memory")-n.info.Int("mem_not_counted_for_evict")
	return n.info["maxmemory_policy"] == "noeviction" && most > 0 && used > most
}

// checkData looks for evidence that Redis was emptied. The service's keys are the best evidence. Without them, INFO
// and the service's admin port show most losses.
func (r *recording) checkData(before, end snapshot) (c Check, isKnown bool) {
	const delayRestart = ": delay its restart until a replica is promoted"
	c = Check{Name: "Redis keeps its data", Want: "all but the last writes"}
	old, now, elapsed := before.master(), end.master(), end.at.Sub(before.at)
	earlier := before.node(now.address)
	hasInfo := earlier.info != nil && now.info != nil
	hasRestarted := hasInfo && earlier.info["run_id"] != now.info["run_id"]
	hasKeys := old.keys != nil && old.keys.id != "" && now.keys != nil
	switch {
	case hasRestarted && now.hasStartedEmpty():
		c.Got = "the master has restarted empty" + delayRestart
	case hasKeys && hasRestarted && now.lacksMark(*old.keys, elapsed),
		!hasKeys && hasRestarted && now.hasLoadedOldSnapshot(earlier):
		c.Got = "the master has restarted from an old snapshot" + delayRestart
	case hasRestarted && r.hasServiceSeenLoss(): // The ID can come from a snapshot that is older than the last mark.
		c.Got = "the master has restarted, and the service reports redis_lost_data" + delayRestart
	case hasKeys && old.keys.id != now.keys.id:
		c.Got = "it was emptied: the store's ID is gone"
	case hasKeys:
		c.Got, c.Passed = "the store's ID is the same", true
	case hasInfo && !hasRestarted && now.wasFlushedSince(earlier):
		c.Got = "it was emptied with FLUSHALL or FLUSHDB"
	case r.hasServiceSeenLoss():
		c.Got = "it was emptied: the service reports redis_lost_data"
	case hasInfo && !hasRestarted && now.continues(old):
		c.Got, c.Passed = "the master continues the replication history", true
	default:
		return c, false
	}
	return c, true
}

// hasStartedEmpty tells whether a master has loaded no keys, and has never been a replica.
func (n nodeSnapshot) hasStartedEmpty() bool {
	wasReplica := strings.Trim(n.info["master_replid2"], "0") != ""
	return n.info["rdb_last_load_keys_loaded"] == "0" && n.info["aof_enabled"] == "0" && !wasReplica
}

// hasLoadedOldSnapshot tells whether a restarted master has resumed from before its earlier replication offset, and
// had not saved for longer than the last writes reach back. Only Redis 7 and newer restore that offset.
func (n nodeSnapshot) hasLoadedOldSnapshot(earlier nodeSnapshot) bool {
	const lastWrites = 30 * time.Second
	hasLoaded := n.info.Int("rdb_last_load_keys_loaded") > 0 && n.info["aof_enabled"] == "0"
	age := time.UnixMicro(earlier.info.Int("server_time_usec")).Sub(time.Unix(earlier.info.Int("rdb_last_save_time"), 0))
	return hasLoaded && age > lastWrites && n.info.Int("second_repl_offset") < earlier.info.Int("master_repl_offset")
}

// lacksMark tells whether the old mark is gone, although it has neither expired nor been evicted.
func (n nodeSnapshot) lacksMark(old storeKeys, elapsed time.Duration) bool {
	const clockMargin = time.Minute
	return old.markTTL > elapsed+clockMargin && n.keys.mark != old.mark && n.info.Int("evicted_keys") == 0
}

// wasFlushedSince ignores FLUSHDB if that may have been for another application's database.
func (n nodeSnapshot) wasFlushedSince(earlier nodeSnapshot) bool {
	hasRun := func(command string) bool { return n.calls(command) > earlier.calls(command) }
	return hasRun("flushall") || (hasRun("flushdb") && earlier.databases() == 1)
}

// continues tells whether a node is the old master, or was its replica until its promotion.
func (n nodeSnapshot) continues(old nodeSnapshot) bool {
	id := old.info["master_replid"]
	return id != "" && (n.info["master_replid"] == id || n.info["master_replid2"] == id)
}

// hasServiceSeenLoss tells whether the service has noticed a loss of data after the injection, or after the start of a
// drill without one. It compares only times of the service's clock.
func (r *recording) hasServiceSeenLoss() bool {
	var known time.Time
	for i, s := range r.service {
		if i == 0 || (len(r.Actions) > 0 && s.At <= r.Marks.Fault) {
			known = s.LostAt
		}
		if s.LostAt.After(known) {
			return true
		}
	}
	return false
}
