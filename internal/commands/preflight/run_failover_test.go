package preflight_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/preflight"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// awaitResult runs until the worst status of a check is that of want, in a result that is about the same servers and
// contains the reason and the remedy of want.
func awaitResult(t *testing.T, cfg preflight.Config, want report.Result) {
	t.Helper()
	slices.Sort(want.Where)
	matches := func(r report.Result) bool {
		return r.Check == want.Check && r.Status == want.Status &&
			slices.Equal(slices.Sorted(slices.Values(r.Where)), want.Where) &&
			strings.Contains(r.Reason, want.Reason) && strings.Contains(r.Remedy, want.Remedy)
	}
	kit.Await(t, testTimeout, want.Reason, func(context.Context) error {
		got := run(t, cfg)
		if max(statuses(got)[want.Check], report.Pass) != want.Status || !slices.ContainsFunc(got.Results, matches) {
			return errors.New(printed(t, got))
		}
		return nil
	})
}

func addresses(nodes ...*lab.Node) []string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Addr())
	}
	return all
}

func TestRun_JudgesWhatEachSentinelSees(t *testing.T) {
	t.Parallel()
	set := labtest.NewSentinel(t, lab.Config{Secrets: lab.NewSecrets()})
	cfg := patient(set.URL())
	cfg.Data, cfg.Sentinels = access(set.ServiceLogin()), access(set.SentinelLogin())
	sentinels := set.Sentinels()
	for _, n := range sentinels { // No failover can begin with this quorum.
		send(t, n, words("sentinel set mymaster quorum 4"))
	}
	expect := func(status report.Status, reason string, at []*lab.Node) {
		t.Helper()
		awaitResult(t, cfg, report.Result{
			Check: "priorities", Status: status, Where: addresses(at...), Reason: reason, Remedy: "sentinel auth-pass",
		})
	}

	replicas, err := set.Replicas(t.Context())
	kit.Check(t, err)
	send(t, replicas[1], words("acl deluser sentinel"))
	expect(report.Warn, "only "+replicas[0].Addr()+" could be promoted", sentinels)

	for _, n := range sentinels[1:] {
		send(t, n, words("sentinel set mymaster auth-pass outdated"))
	}
	expect(report.Warn, "until another Sentinel is elected", sentinels[1:])
	expect(report.Warn, "reports the master as down", sentinels[1:])

	send(t, sentinels[0], words("sentinel set mymaster auth-pass outdated"))
	expect(report.Fail, "no replica could be promoted", sentinels)
}

func TestRun_WarnsOfCommandsThatSentinelsMiss(t *testing.T) {
	t.Parallel()
	set := labtest.NewSentinel(t, lab.Config{
		Secrets: lab.NewSecrets(), Replicas: 1, Sentinels: 1, DownAfter: testTimeout,
		RedisLines: []string{`rename-command CONFIG ""`, "rename-command SLAVEOF FOLLOW"},
	})
	cfg := patient(set.URL())
	cfg.Data, cfg.Sentinels = access(set.ServiceLogin()), access(set.SentinelLogin())
	want := report.Result{
		Check: "priorities", Status: report.Warn, Where: addresses(set.Data()...),
		Reason: "has no CONFIG", Remedy: "sentinel rename-command",
	}
	awaitResult(t, cfg, want)

	cfg.Admin, want.Reason = access(set.OperatorLogin()), "has no SLAVEOF"
	awaitResult(t, cfg, want)
}

// A Service in Kubernetes is such an address.
func TestRun_CountsASentinelBehindAnotherAddressOnce(t *testing.T) {
	t.Parallel()
	for sentinels, want := range map[int]report.Status{2: report.Fail, 3: report.Pass} {
		set := labtest.NewSentinel(t, lab.Config{Secrets: lab.NewSecrets(), Sentinels: sentinels, DownAfter: testTimeout})
		alias := labtest.NewProxy(t, "tcp", set.Sentinels()[1].Addr()).Addr()
		cfg := patient("sentinel://" + alias + "/mymaster")
		cfg.Data, cfg.Sentinels = access(set.ServiceLogin()), access(set.SentinelLogin())
		got := run(t, cfg)
		if max(statuses(got)["sentinels"], report.Pass) != want || len(got.Servers) != len(set.Nodes())+1 {
			t.Errorf("want %v for %d Sentinels:\n%s", want, sentinels, printed(t, got))
		}
		// The checks of each address apply to that one too.
		send(t, set.Sentinels()[1], words("acl setuser default on nopass +@all"))
		isOpen := func(r report.Result) bool { return r.Check == "default-user" && slices.Contains(r.Where, alias) }
		if got := run(t, cfg); !slices.ContainsFunc(got.Results, isOpen) {
			t.Errorf("want a finding for %s:\n%s", alias, printed(t, got))
		}
	}
}

func TestRun_FailsSentinelsWithOneID(t *testing.T) {
	t.Parallel()
	cloned := []string{"sentinel myid " + strings.Repeat("a", 40)}
	for _, clones := range []map[string][]string{
		{"sentinel-0": cloned, "sentinel-1": cloned, "sentinel-2": cloned},
		{"sentinel-0": cloned, "sentinel-1": cloned},
	} {
		set := labtest.NewSentinel(t, lab.Config{Secrets: lab.NewSecrets(), NodeLines: clones, Unchecked: true})
		cfg := patient(set.URL())
		cfg.Data, cfg.Sentinels = access(set.ServiceLogin()), access(set.SentinelLogin())
		want := report.Result{Check: "sentinels", Status: report.Fail, Reason: "2 Sentinels", Remedy: "myid"}
		if len(clones) == 3 {
			want = report.Result{Check: "ckquorum", Status: report.Fail, Where: addresses(set.Sentinels()...), Reason: "NOQUORUM"}
		}
		awaitResult(t, cfg, want)
	}
}

func TestRun_TellsARejectedReplicaFromOneThatCopies(t *testing.T) {
	t.Parallel()
	secrets := lab.NewSecrets()
	set := labtest.NewSentinel(t, lab.Config{Secrets: secrets, DownAfter: testTimeout})
	cfg := patient(set.URL())
	cfg.Data, cfg.Sentinels = access(set.ServiceLogin()), access(set.SentinelLogin())
	master, replica := set.Node("redis-0"), set.Node("redis-2")

	send(t, replica, words(`config set masterauth ""`))
	send(t, replica, words("client kill type master"))
	for range 10 { // Redis 7.0 reports a copy during only some of them.
		if got := run(t, cfg); statuses(got)["replication-link"] != report.Fail {
			t.Fatal(printed(t, got))
		}
	}

	// The replica needs a snapshot now, which takes a second for each key.
	send(t, master, words("config set rdb-key-save-delay 1000000 repl-diskless-sync no"))
	for key := range int(testTimeout.Seconds()) {
		send(t, master, command{"set", key, 1})
	}
	send(t, replica, words("replicaof no one"))
	send(t, replica, words("config set masterauth "+secrets.Replication))
	send(t, replica, words("replicaof 127.0.0.1 "+kit.Port(master.Addr())))
	awaitResult(t, cfg, report.Result{Check: "replication-link", Status: report.Warn, Where: addresses(replica), Reason: "is copying"})
	send(t, master, words("flushall")) // This ends the child process that writes the snapshot.
	kit.Check(t, replica.Kill())
}

func TestRun_CountsAReplicaThatIsNotAnnounced(t *testing.T) {
	t.Parallel()
	set := sentinelSet(t)
	cfg := patient(set.URL())
	cfg.Data, cfg.Sentinels, cfg.Admin = access(set.ServiceLogin()), access(set.SentinelLogin()), access(set.OperatorLogin())
	send(t, set.Node("redis-2"), words("config set replica-announced no replica-priority 0"))
	for _, n := range set.Sentinels() {
		send(t, n, words("sentinel debug info-period 100"))
	}
	kit.Await(t, testTimeout, "a report without that replica", func(context.Context) error {
		got := run(t, cfg)
		if slices.Contains(got.Servers, set.Node("redis-2").Addr()) || got.Worst == report.Fail || statuses(got)["min-replicas"] != 0 {
			return errors.New(printed(t, got))
		}
		return nil
	})
}
