package preflight

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// check is one question about a deployment. Its reason and remedy are all that users read about it.
type check struct {
	// id names the check in reports and never changes.
	id     string
	setups []redisconn.Topology
	// remedy is what to do about a problem, unless the check knows better.
	remedy string
	// startsAServer is true if that remedy says to start one.
	startsAServer bool
	run           func(*deployment, *findings)
}

var (
	everySetup   = []redisconn.Topology{redisconn.Standalone, redisconn.Sentinel, redisconn.Cluster}
	redundant    = []redisconn.Topology{redisconn.Sentinel, redisconn.Cluster}
	sentinelOnly = []redisconn.Topology{redisconn.Sentinel}
	clusterOnly  = []redisconn.Topology{redisconn.Cluster}
)

// checks returns every check, in the order of reports.
func checks() []check {
	return slices.Concat(networkChecks, accessChecks, memoryChecks, replicationChecks, sentinelChecks, clusterChecks)
}

func runChecks(d *deployment) report.Results {
	var results report.Results
	setup := d.setup
	if d.discovery() { // The provider has failovers of its own.
		setup = redisconn.Standalone
	}
	for _, c := range checks() {
		if slices.Contains(c.setups, setup) {
			if c.startsAServer {
				c.remedy = d.withPromotionFirst(c.remedy)
			}
			f := &findings{check: &c}
			c.run(d, f)
			results = append(results, f.conclude()...)
		}
	}
	return results
}

// withPromotionFirst completes a remedy that says to start a server. The pods of the chart need no such step.
func (d *deployment) withPromotionFirst(remedy string) string {
	if !d.hasOnlyAReplica() || slices.ContainsFunc(d.nodes, (*server).isInChart) {
		return remedy
	}
	return "before you start any server, follow " + report.Docs +
		"redis-down.md#if-only-a-redis-replica-is-left, or it can erase newer counts. Then: " + remedy
}

// hasOnlyAReplica tells whether the master is down, a Redis replica runs, and too few Sentinels are left to promote it.
func (d *deployment) hasOnlyAReplica() bool {
	sentinels, nodes := d.monitoringSentinels(), up(d.nodes)
	return len(sentinels) > 0 && len(up(d.sentinels)) < d.failoverNeeds(sentinels[0]) &&
		len(nodes) > 0 && !slices.ContainsFunc(nodes, (*server).isMaster)
}

// findings collects what one check finds.
type findings struct {
	check   *check
	passed  string
	results []report.Result
}

// pass sets what the report says if nothing is wrong anywhere.
func (f *findings) pass(format string, args ...any) { f.passed = fmt.Sprintf(format, args...) }

// warn and fail report a problem of the server at address, or of the whole deployment if address is empty. The caller
// may replace the remedy.
func (f *findings) warn(address, format string, args ...any) *report.Result {
	return f.add(report.Warn, address, f.check.remedy, fmt.Sprintf(format, args...))
}

func (f *findings) fail(address, format string, args ...any) *report.Result {
	return f.add(report.Fail, address, f.check.remedy, fmt.Sprintf(format, args...))
}

// outage reports a problem that stops decisions after a failover. It fails if that is certain, and warns otherwise.
func (f *findings) outage(certain bool, address, format string, args ...any) *report.Result {
	if certain {
		return f.fail(address, format, args...)
	}
	return f.warn(address, format, args...)
}

// skip reports what could not be found out, and why.
func (f *findings) skip(address, reason string) { f.add(report.Skip, address, "", reason) }

func (f *findings) add(status report.Status, address, remedy, reason string) *report.Result {
	r := report.Result{Check: f.check.id, Status: status, Reason: shortened(reason), Remedy: remedy}
	if address != "" {
		r.Where = []string{shortened(address)}
	}
	f.results = append(f.results, r)
	return &f.results[len(f.results)-1]
}

// answered returns the servers that answered all of the commands. It reports a skip for each server that is up and
// did not.
func (f *findings) answered(servers []*server, commands ...string) []*server {
	var answered []*server
	for _, s := range up(servers) {
		unknown := slices.IndexFunc(commands, func(command string) bool { return s.unknown[command] != "" })
		if unknown >= 0 {
			f.skip(s.address, s.unknown[commands[unknown]])
			continue
		}
		answered = append(answered, s)
	}
	return answered
}

// nothingKnown is the reason of a check that found nothing to judge.
const nothingKnown = "nothing to check"

// conclude returns the results of the check. Those that differ only in the server become one.
func (f *findings) conclude() report.Results {
	var results report.Results
	if f.passed != "" && !slices.ContainsFunc(f.results, func(r report.Result) bool { return r.Status >= report.Warn }) {
		results.Add(report.Result{Check: f.check.id, Status: report.Pass, Reason: shortened(f.passed)})
	}
	for _, r := range f.results {
		results.Add(r)
	}
	if len(results) == 0 {
		results.Add(report.Result{Check: f.check.id, Status: report.Skip, Reason: nothingKnown})
	}
	return results
}

// shortened bounds a text that can quote a server, whose replies have any length.
func shortened(text string) string {
	const longest = 600
	if len(text) <= longest {
		return text
	}
	return strings.ToValidUTF8(text[:longest], "") + "..."
}

// size rounds a number of bytes.
func size(bytes int64) string {
	return humanize.IBytes(uint64(max(bytes, 0)))
}

// short rounds a duration to two or three digits.
func short(d time.Duration) string {
	switch abs := d.Abs(); {
	case abs >= 10*time.Second:
		d = d.Round(time.Second)
	case abs >= time.Second:
		d = d.Round(100 * time.Millisecond)
	case abs >= 10*time.Millisecond:
		d = d.Round(time.Millisecond)
	default:
		d = d.Round(10 * time.Microsecond)
	}
	if d >= time.Minute && d%time.Minute == 0 {
		return strings.TrimSuffix(d.String(), "0s")
	}
	return d.String()
}

// percent returns the share of part in whole; 0 if whole is 0.
func percent(part, whole int64) int64 {
	if whole <= 0 {
		return 0
	}
	return part * 100 / whole
}
