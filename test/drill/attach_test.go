//go:build wide

package drill_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const policies = `domain: shop
policies:
  - {endpoint_id: closed, descriptor: [{key: closed}], token_bucket: {rate: 100000/s}, fail_mode: fail_closed}
  - {endpoint_id: open, descriptor: [{key: open}], token_bucket: {rate: 100000/s}, fail_mode: fail_open}
  - {endpoint_id: shadow, descriptor: [{key: shadow}], token_bucket: {rate: 100000/s}, fail_mode: fail_closed, shadow: true}
  - {endpoint_id: exempt, descriptor: [{key: exempt}], always: admit}
`

// The names of the checks.
const (
	injected  = "the fault is injected"
	matches   = "a policy counts the requests"
	decides   = "Redis decides at the end"
	hasMaster = "there is a master at the end"
	keepsData = "Redis keeps its data"
	hasQuorum = "a failover is possible"
)

// deployment is a service and its Redis, with Sentinels. Several drills can watch one fault, each with its own flags.
type deployment struct {
	*lab.Sentinel
	t       *testing.T
	service *lab.Service
	master  *lab.Node
}

// The ACL users of drills. The second has what the manual requires, and the third can read nothing on data nodes. The
// last sees the store's ID, but cannot judge a mark, as if there were none.
var users = []string{"user all on >pw ~* &* +@all", "user info on >pw +info", "user none on >pw +ping", "user get on >pw +info"}

func deploy(t *testing.T, cfg lab.Config) deployment {
	t.Helper()
	cfg.Secrets, cfg.Users, cfg.FailoverTimeout = lab.NewSecrets(), users, 3*time.Second
	set := labtest.NewSentinel(t, cfg)
	for _, n := range set.Data() {
		kit.Check(t, n.Client().Do(t.Context(), "acl", "setuser", "info", "+script|exists").Err())
		kit.Check(t, n.Client().Do(t.Context(), "acl", "setuser", "get", "~*", "+get").Err())
		kit.Check(t, n.Client().Do(t.Context(), "acl", "save").Err())
	}
	d := deployment{Sentinel: set, t: t, master: set.Node("redis-0")}
	d.service = labtest.NewService(t, lab.ServiceConfig{
		Policies: policies,
		Flags: []string{
			"--redis", set.URL(), "--redis-username", set.ServiceLogin().Username, "--budget=500ms",
			"--sentinel-username", set.SentinelLogin().Username,
		},
		Env: []string{
			"RATELIMIT_REDIS_PASSWORD=" + set.ServiceLogin().Password,
			"RATELIMIT_SENTINEL_PASSWORD=" + set.SentinelLogin().Password,
		},
	})
	kit.AwaitPage(t, d.service.Admin, "/state", `"id_since"`)
	return d
}

// attach starts a drill, and returns after T0. Unless the flags have another --inject, the caller causes the fault.
func (d deployment) attach(user string, flags ...string) command {
	d.t.Helper()
	password := kit.TempFile(d.t, "password", "pw")
	c := start(d.t, nil, append([]string{
		"--attach", "--redis", d.URL(), "--redis-username", user, "--redis-password-file", password,
		"--sentinel-username=all", "--sentinel-password-file", password, "--before=1s", "--inject=true",
	}, flags...)...)
	c.await("\n", 2)
	return c
}

// asking returns the flags for requests to a policy.
func (d deployment) asking(policy string, flags ...string) []string {
	return append([]string{
		"--service", d.service.GRPC, "--domain=shop", "--ask", policy + "=drill", "--rate=50/s", "--budget=500ms",
		"--margin", margin.String(),
	}, flags...)
}

// awaitAnswers waits for two more seconds' worth of the answers of one drill.
func (d deployment) awaitAnswers(labels ...string) {
	d.t.Helper()
	count := func() float64 { return kit.Metrics(d.t, d.service.Admin).Sum("ratelimit_decisions_total", labels...) }
	want := count() + 100
	labtest.Eventually(d.t, fmt.Sprint("answers with ", labels), func() bool { return count() >= want })
}

func (d deployment) awaitRedis() { d.awaitAnswers(`endpoint_id="closed"`, `reason="ALLOWED"`) }

func (d deployment) awaitFailover() {
	kit.Await(d.t, testTimeout, "another master", func(ctx context.Context) error {
		now, err := d.Master(ctx)
		if err == nil && now == d.master {
			return errors.New("still the old one")
		}
		return err
	})
}

func (d deployment) restartMaster() {
	kit.Check(d.t, d.master.Kill())
	kit.Check(d.t, d.master.Restart(d.t.Context()))
	d.awaitRedis()
}

// wantFailed ends an attached drill with Ctrl-C, and wants exactly these checks to have failed.
func (c command) wantFailed(names ...string) drill.Report {
	c.t.Helper()
	kit.Check(c.t, c.Signal(os.Interrupt))
	return c.wantEnded(names...)
}

// wantEnded is wantFailed for a drill that ends by itself.
func (c command) wantEnded(names ...string) drill.Report {
	c.t.Helper()
	passed, reports := c.result()
	var failed []string
	for _, check := range reports[0].Checks {
		if !check.Passed {
			failed = append(failed, check.Name)
		}
	}
	if !slices.Equal(failed, names) || passed != (len(names) == 0) {
		c.t.Errorf("passed: %v, and %q failed, want %q", passed, failed, names)
	}
	return reports[0]
}

// The old master stays down. The service answers 503s as gRPC errors, which carry no reason.
func TestAttach_PassesAFailoverThatLosesTheLastWrites(t *testing.T) {
	t.Parallel()
	d := deploy(t, lab.Config{MinReplicas: lab.None})
	info, none := d.attach("info"), d.attach("none")
	all := d.attach("all", d.asking("closed", "--admin", d.service.Admin)...)
	for _, words := range [][]any{{"acl", "setuser", "replication", "off"}, {"client", "kill", "type", "replica"}} {
		kit.Check(t, d.master.Client().Do(t.Context(), words...).Err())
	}
	d.awaitRedis()
	kit.Check(t, d.master.Kill())
	d.awaitFailover()
	d.awaitRedis()

	report := all.wantFailed()
	for _, m := range report.Marks.List() {
		if isExpected := m.Short != "MD" && m.Short != "T6"; (m.At != drill.Never) != isExpected {
			t.Errorf("%s is at %v", m.Short, m.At)
		}
	}
	if report.Phases[1].Reasons[drill.DeniedWithoutReason] == 0 {
		t.Errorf("reasons of the outage = %v, want some %s", report.Phases[1].Reasons, drill.DeniedWithoutReason)
	}
	if len(report.Unchecked) > 0 || len(report.Votes) == 0 || !strings.HasPrefix(report.Topology, "3 data nodes") {
		t.Errorf("unchecked %q, %d votes, %s: want none, some, and 3 data nodes", report.Unchecked, len(report.Votes), report.Topology)
	}
	info.wantFailed()
	info.await("continues the replication history", 1)
	none.wantFailed()
	none.await("says about itself: NOPERM", 1)
	none.await("not checked: whether Redis has kept its data", 1)
	if !strings.Contains(kit.Read(t, none.dir+"/html"), "Not checked: whether Redis has kept its data") {
		t.Error("the HTML does not name what was not checked")
	}
}

func TestAttach_FailsIfNoReplicaCanBePromoted(t *testing.T) {
	t.Parallel()
	d := deploy(t, lab.Config{RedisLines: []string{"replica-priority 0"}})
	watching := []command{d.attach("all"), d.attach("none")}
	var asking []command
	for _, policy := range []string{"open", "shadow", "closed"} {
		asking = append(asking, d.attach("all", d.asking(policy)...))
	}
	kit.Check(t, d.master.Kill())
	d.awaitAnswers(`endpoint_id="closed"`, `answer="unavailable"`)
	for _, c := range asking {
		c.wantFailed(decides, hasMaster)
	}
	for _, c := range watching {
		c.wantFailed(hasMaster)
	}
}

func TestAttach_FailsIfTheNewMasterRefusesWrites(t *testing.T) {
	t.Parallel()
	d := deploy(t, lab.Config{Replicas: 1, MinReplicas: 1})
	c := d.attach("info")
	kit.Check(t, d.master.Kill())
	d.awaitFailover()
	c.wantFailed(hasMaster)
	c.await("min-replicas-to-write", 1)
}

func TestAttach_FailsIfTheMasterIsFull(t *testing.T) {
	t.Parallel()
	d := deploy(t, lab.Config{RedisLines: []string{"maxmemory-policy noeviction"}})
	c := d.attach("info")
	kit.Check(t, d.master.Client().ConfigSet(t.Context(), "maxmemory", "1").Err())
	c.wantFailed(hasMaster)
}

func TestAttach_FailsIfItHasTestedNothing(t *testing.T) {
	t.Parallel()
	d := deploy(t, lab.Config{})
	fault := filepath.Join(t.TempDir(), "fault")
	for _, flags := range [][]string{d.asking("closed", "--domain=typo"), d.asking("typo"), d.asking("exempt")} {
		d.attach("all", append(flags, "--inject=touch "+fault)...).wantEnded(injected, matches, decides)
	}
	if _, err := os.Stat(fault); err == nil {
		t.Error("a drill has injected its fault, although no policy counts its requests")
	}
	d.attach("all", "--inject=exit 3").wantFailed(injected)
	d.attach("all", "--inject=echo begun; sleep 600").wantFailed(injected)
}

// With this down-after-milliseconds, a restart comes before any failover.
const patient = 10 * time.Minute

func TestAttach_FailsIfRedisWasEmptied(t *testing.T) {
	t.Parallel()
	for name, empty := range map[string]func(deployment){
		"restart":  deployment.restartMaster,
		"FLUSHALL": func(d deployment) { kit.Check(d.t, d.master.Client().FlushAll(d.t.Context()).Err()) },
		"FLUSHDB":  func(d deployment) { kit.Check(d.t, d.master.Client().FlushDB(d.t.Context()).Err()) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := deploy(t, lab.Config{DownAfter: patient})
			drills := []command{d.attach("info"), d.attach("none", "--admin", d.service.Admin), d.attach("all", d.asking("closed")...)}
			empty(d)
			kit.AwaitPage(t, d.service.Admin, "/state", `"lost_at"`)
			d.awaitRedis()
			for _, c := range drills {
				c.wantFailed(keepsData)
			}
			// A loss before T0 does not count.
			d.attach("all").wantFailed()
			d.attach("info", "--admin", d.service.Admin).wantFailed()
		})
	}
}

// A former replica has such a snapshot even without persistence: that of its last full copy.
func TestAttach_FailsARestartFromAnOldSnapshot(t *testing.T) {
	t.Parallel()
	d := deploy(t, lab.Config{DownAfter: patient})
	kit.Check(t, d.master.Client().Save(t.Context()).Err())
	time.Sleep(30 * time.Second) // A younger snapshot lacks only the last writes.
	drills := []command{d.attach("info"), d.attach("all", d.asking("closed")...)}
	withoutMark := d.attach("get", "--admin", d.service.Admin)
	d.restartMaster()
	kit.AwaitPage(t, d.service.Admin, "/state", `"lost_at"`)
	d.awaitRedis()
	for _, c := range drills {
		c.wantFailed(keepsData)
		c.await("old snapshot", 1)
	}
	withoutMark.wantFailed(keepsData)
	withoutMark.await("the service reports redis_lost_data", 1)
}

func TestAttach_FailsWithoutAQuorumEvenIfTheMasterReturnsWithItsData(t *testing.T) {
	t.Parallel()
	d := deploy(t, lab.Config{RedisLines: []string{"appendonly yes"}})
	kit.Check(t, errors.Join(d.Node("sentinel-1").Kill(), d.Node("sentinel-2").Kill()))
	c := d.attach("all", d.asking("closed")...)
	kit.Check(t, d.master.Kill())
	last := d.Node("sentinel-0").Client()
	labtest.Eventually(t, "a master that is down, and no quorum", func() bool {
		return strings.Contains(last.Info(t.Context(), "sentinel").Val(), "status=sdown") &&
			last.Do(t.Context(), "sentinel", "ckquorum", lab.MasterName).Err() != nil
	})
	d.restartMaster()
	c.wantFailed(hasQuorum)
}

func TestAttach_PassesARestartWithItsData(t *testing.T) {
	t.Parallel()
	d := deploy(t, lab.Config{DownAfter: patient, RedisLines: []string{"appendonly yes"}})
	info, all := d.attach("info"), d.attach("all", d.asking("closed")...)
	d.restartMaster()
	all.wantFailed()
	all.await("not checked: a failover", 1)
	info.wantFailed()
}
