package preflight_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/preflight"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// testTimeout is how long something that was planted may take to show. Sentinels look every 100 ms here.
const testTimeout = labtest.Timeout

// noSlowLog turns SLOWLOG off. On a busy machine any command can be slow, and every later report would warn of it.
const noSlowLog = "slowlog-log-slower-than -1"

// quick examines in a fraction of a second. Its budget is generous: these tests are not about this machine's speed.
func quick(url string) preflight.Config {
	return preflight.Config{
		URL: url, Budget: 300 * time.Millisecond, Watch: 20 * time.Millisecond, Calls: 20, Pace: time.Millisecond,
	}
}

// patient is quick for a test that looks only once: with its budget, a busy machine causes no warning about latency.
func patient(url string) preflight.Config {
	cfg := quick(url)
	cfg.Budget = testTimeout
	return cfg
}

func access(l lab.Login) redisconn.Access {
	return redisconn.Access{Username: l.Username, Password: redisconn.Secret(l.Password)}
}

// statuses are the worst of each check that is not content.
func statuses(r preflight.Report) map[string]report.Status {
	all := map[string]report.Status{}
	for _, result := range r.Results {
		if result.Status > report.Pass {
			all[result.Check] = max(all[result.Check], result.Status)
		}
	}
	return all
}

// onThisMachine is what a set cannot help whose nodes are all here, and keep their files in a directory for tests.
var onThisMachine = status{"hosts": report.Warn, "replica-hosts": report.Warn, "sentinel-config": report.Warn}

func TestRun_FindsEachFaultUnderSentinels(t *testing.T) {
	t.Parallel()
	set := sentinelSet(t)
	for _, n := range set.Sentinels() {
		send(t, n, command{"sentinel", "debug", "info-period", 100})
	}
	cfg := quick(set.URL())
	cfg.Data, cfg.Sentinels, cfg.Admin = access(set.ServiceLogin()), access(set.SentinelLogin()), access(set.OperatorLogin())
	findAll(t, cfg, set.Nodes(), sentinelFaults, onThisMachine)

	t.Run("a Sentinel that cannot write its configuration", func(t *testing.T) {
		dir := filepath.Dir(set.Node("sentinel-1").ConfigFile())
		if err := os.Rename(dir, dir+".gone"); err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := os.Rename(dir+".gone", dir); err != nil {
				t.Fatal(err)
			}
		}()
		examine(t, cfg, fault{
			want:  with(onThisMachine, status{"sentinel-config": report.Fail}),
			check: "sentinel-config", reason: "config", remedy: "a volume",
		})
	})
	t.Run("a name that no Sentinel knows", func(t *testing.T) {
		cfg := cfg
		cfg.URL = strings.Replace(cfg.URL, "/mymaster", "/nobody", 1)
		got := run(t, cfg)
		if s := statuses(got); s["agreement"] != report.Fail || s["role"] != report.Fail {
			t.Errorf("statuses %v", s)
		}
	})
	t.Run("an admin with another password", func(t *testing.T) {
		cfg := cfg
		cfg.Admin.Password = "wrong"
		if s := statuses(run(t, cfg)); s["admin"] != report.Warn || s["min-replicas"] != report.Skip {
			t.Errorf("statuses %v", s)
		}
	})
	t.Run("without an admin it says what it may not know", func(t *testing.T) {
		cfg := cfg
		cfg.Admin = redisconn.Access{}
		want := with(onThisMachine, nil)
		for _, check := range []string{
			"admin", "version", "slow", "acl-excess", "accounts", "persistence", "min-replicas", "replica-read-only",
			"output-buffer", "sentinel-config", "names", "priorities", "ckquorum", "replication-link",
		} {
			want[check] = report.Skip
		}
		examine(t, cfg, fault{want: want})
	})
	t.Run("without an admin a missing command is found by trying", func(t *testing.T) {
		cfg := cfg
		cfg.Admin = redisconn.Access{}
		replica, sentinel := set.Node("redis-1"), set.Node("sentinel-1")
		send(t, replica, words("acl setuser ratelimit -time -set"))
		send(t, sentinel, words("acl setuser ratelimit resetchannels"))
		defer func() {
			send(t, replica, words("acl setuser ratelimit +time +set"))
			send(t, sentinel, words("acl setuser ratelimit &*"))
		}()
		found := map[string][]string{}
		for _, r := range run(t, cfg).Results {
			if r.Check == "acl" && r.Status == report.Fail {
				found[r.Reason] = r.Where
			}
		}
		want := map[string][]string{
			"the service's ACL user may not send TIME":                       {replica.Addr()},
			"the service's ACL user may not send SET of rl:*":                {replica.Addr()},
			"the service's ACL user may not send PSUBSCRIBE to all channels": {sentinel.Addr()},
		}
		if diff := cmp.Diff(want, found); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
	t.Run("keys that are forbidden are named with their prefix", func(t *testing.T) {
		cfg := cfg
		cfg.KeyPrefix = "shop:"
		got := printed(t, run(t, cfg))
		if !strings.Contains(got, "may not send GET of shop:rl:*") || strings.Contains(got, " rl:*") {
			t.Error(got)
		}
	})
	t.Run("a server behind another address", func(t *testing.T) {
		cfg := cfg
		cfg.URL = "sentinel://192.0.2.1:26379/mymaster"
		cfg.NAT = map[string]string{
			"192.0.2.1:26379":          set.Node("sentinel-0").Addr(),
			set.Node("redis-2").Addr(): "127.0.0.1:1",
		}
		got := run(t, cfg)
		if len(got.Servers) != 6 {
			t.Errorf("servers %v, want 6", got.Servers)
		}
		if !slices.ContainsFunc(got.Results, func(r report.Result) bool {
			return r.Check == "reachable" && r.Status == report.Fail && r.Where[0] == set.Node("redis-2").Addr() &&
				strings.Contains(r.Reason, "--redis-nat leads to 127.0.0.1:1")
		}) {
			t.Error(printed(t, got))
		}
	})
	replicationStream(t, set, cfg)
	losses(t, set, cfg)
}

func TestRun_FindsEachFaultInACluster(t *testing.T) {
	t.Parallel()
	set := labtest.NewCluster(t, lab.Config{
		Secrets: lab.NewSecrets(), NodeTimeout: 5 * time.Second, RedisLines: []string{noSlowLog},
	})
	cfg := quick(set.URL())
	cfg.Data, cfg.Admin = access(set.ServiceLogin()), access(set.OperatorLogin())
	healthy := status{"master-hosts": report.Warn, "replica-hosts": report.Warn}
	findAll(t, cfg, set.Nodes(), clusterFaults, healthy)

	t.Run("a move that was left open", func(t *testing.T) {
		from, to := set.Node("redis-0"), set.Node("redis-1")
		id, err := to.Client().Do(t.Context(), "cluster", "myid").Text()
		if err != nil {
			t.Fatal(err)
		}
		send(t, from, command{"cluster", "setslot", 93, "migrating", id})
		examine(t, cfg, fault{
			want:  status{"master-hosts": report.Warn, "replica-hosts": report.Warn, "migration": report.Warn},
			check: "migration", reason: "such as 93", remedy: "STABLE",
		})
		send(t, from, command{"cluster", "setslot", 93, "stable"})
	})
	t.Run("a node that does not know the master of a slot", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		err := lab.Await(ctx, "the finding", func(ctx context.Context) error {
			// The other nodes tell it within a moment, perhaps before it is asked. Then try again.
			_ = set.Node("redis-5").Client().Do(ctx, "cluster", "delslots", 7).Err()
			if text := printed(t, run(t, cfg)); !strings.Contains(text, "2 different opinions on who owns which slot") {
				return errors.New(text)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
	t.Run("without an admin it does not say that a replica can take over", func(t *testing.T) {
		cfg := cfg
		cfg.Admin = redisconn.Access{}
		awaitResult(t, cfg, report.Result{
			Check: "cluster-replicas", Status: report.Skip, Where: addresses(set.Data()[3:]...), Reason: "CONFIG GET",
		})
		if got := printed(t, run(t, cfg)); strings.Contains(got, "has one that can take over") {
			t.Error(got)
		}
	})
	t.Run("one seed is enough", func(t *testing.T) {
		cfg := cfg
		cfg.URL = "cluster://" + set.Node("redis-4").Addr()
		if got := run(t, cfg); len(got.Servers) != 6 {
			t.Errorf("servers %v, want 6", got.Servers)
		}
	})
	t.Run("a node that is given as the only server", func(t *testing.T) {
		cfg := cfg
		cfg.URL = "redis://" + set.Node("redis-0").Addr()
		got := run(t, cfg)
		if s := statuses(got); s["setup"] != report.Fail || !strings.Contains(printed(t, got), "write cluster://") {
			t.Error(printed(t, got))
		}
	})
	t.Run("nodes are called by the names that they announce", func(t *testing.T) {
		cfg := cfg
		cfg.URL = "cluster://" + set.Node("redis-4").Addr()
		cfg.Admin = redisconn.Access{} // so that nobody may ask for their configuration
		for _, n := range set.Nodes() {
			send(t, n, words("config set cluster-announce-hostname localhost cluster-preferred-endpoint-type hostname"))
		}
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		err := lab.Await(ctx, "the names", func(context.Context) error {
			got := run(t, cfg)
			if n := strings.Count(strings.Join(got.Servers, " "), "localhost:"); n != 5 || len(got.Servers) != 6 ||
				statuses(got)["role"] == report.Fail {
				return errors.New(printed(t, got))
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
	t.Run("a replica announces a bus port that drops all packets", func(t *testing.T) {
		replica := set.Node("redis-3")
		bus := kit.Address(t)
		labtest.NewDead(t, bus)
		send(t, replica, words("config set cluster-announce-bus-port "+kit.Port(bus)))
		awaitResult(t, cfg, report.Result{
			Check: "cluster-replicas", Status: report.Warn, Where: addresses(replica),
			Reason: "Cluster bus", Remedy: "cluster-announce-bus-port",
		})
	})
}

// findAll makes each fault, sees exactly its checks change from what they are in health, and undoes it.
func findAll(t *testing.T, cfg preflight.Config, nodes []*lab.Node, all []fault, healthy status) {
	t.Helper()
	if !t.Run("nothing is wrong", func(t *testing.T) { examine(t, cfg, fault{want: healthy}) }) {
		t.FailNow()
	}
	for _, p := range all {
		start := time.Now()
		ok := t.Run(p.name, func(t *testing.T) {
			on := slices.DeleteFunc(slices.Clone(nodes), func(n *lab.Node) bool {
				return !strings.HasPrefix(n.Name(), p.on)
			})
			if len(on) == 0 {
				t.Fatalf("no node is called %s", p.on)
			}
			sendAll := func(commands string) {
				for _, n := range on {
					for text := range strings.SplitSeq(commands, ";") {
						send(t, n, words(text))
					}
				}
			}
			sendAll(p.plant)
			defer sendAll(p.undo)
			p.want = with(healthy, p.want)
			examine(t, cfg, p)
		})
		if !ok && time.Since(start) > testTimeout {
			t.Fatal("something else is wrong with these servers, so all other cases would fail too")
		}
	}
}

func with(base, more status) status {
	all := status{}
	for _, m := range []status{base, more} {
		for check, s := range m {
			all[check] = s
		}
	}
	return all
}

// examine runs until the report is as it should be, in every check.
func examine(t *testing.T, cfg preflight.Config, p fault) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	var got preflight.Report
	err := lab.Await(ctx, "the finding", func(context.Context) error {
		got = run(t, cfg)
		if diff := cmp.Diff(p.want, statuses(got)); diff != "" {
			return fmt.Errorf("statuses (-want +got):\n%s", diff)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, printed(t, got))
	}
	if p.check == "" {
		return
	}
	found := slices.ContainsFunc(got.Results, func(r report.Result) bool {
		return r.Check == p.check && strings.Contains(r.Reason, p.reason) && strings.Contains(r.Remedy, p.remedy) &&
			r.Remedy != ""
	})
	if !found {
		t.Errorf("%s does not say %q with the remedy %q:\n%s", p.check, p.reason, p.remedy, printed(t, got))
	}
}

func run(t *testing.T, cfg preflight.Config) preflight.Report {
	t.Helper()
	got, err := preflight.Run(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	text := printed(t, got)
	for _, a := range []redisconn.Access{cfg.Data, cfg.Sentinels, cfg.Admin} {
		if a.Password != "" && strings.Contains(text, string(a.Password)) {
			t.Fatalf("the report shows a password:\n%s", text)
		}
	}
	return got
}

func printed(t *testing.T, r preflight.Report) string {
	t.Helper()
	var b strings.Builder
	if err := r.WriteText(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// send sends a command to a node as the operator. A _ in a word stands for a space.
func send(t *testing.T, n *lab.Node, c command) {
	t.Helper()
	if len(c) == 0 {
		return
	}
	c = slices.Clone(c)
	for i, word := range c {
		if text, ok := word.(string); ok && strings.Contains(text, "_") {
			c[i] = strings.ReplaceAll(text, "_", " ")
		}
	}
	if err := n.Client().Do(context.WithoutCancel(t.Context()), c...).Err(); err != nil {
		t.Fatalf("%s: %v: %v", n.Name(), c, err)
	}
}

// sentinelSet is patient: no failover may happen while things are planted.
func sentinelSet(t *testing.T) *lab.Sentinel {
	t.Helper()
	return labtest.NewSentinel(t, lab.Config{
		Secrets: lab.NewSecrets(), DownAfter: 5 * time.Second, FailoverTimeout: 30 * time.Second,
		RedisLines: []string{noSlowLog},
	})
}

// losses ends nodes, one after the other.
func losses(t *testing.T, set *lab.Sentinel, cfg preflight.Config) {
	labtest.SetDownAfter(t, set, 2*time.Second) // Or the others would notice a loss only after 5 s.
	t.Run("a Sentinel is lost", func(t *testing.T) {
		if err := set.Node("sentinel-2").Kill(); err != nil {
			t.Fatal(err)
		}
		examine(t, cfg, fault{
			want: with(onThisMachine, status{
				"reachable": report.Fail, "majority": report.Fail, "sentinels-down": report.Warn,
			}),
			check: "majority", reason: "2 answer: after the loss of one no failover", remedy: "run one more",
		})
	})
	t.Run("two Sentinels are lost", func(t *testing.T) {
		if err := set.Node("sentinel-1").Kill(); err != nil {
			t.Fatal(err)
		}
		examine(t, cfg, fault{
			want: with(onThisMachine, status{
				"reachable": report.Fail, "majority": report.Fail, "sentinels-down": report.Warn,
				"ckquorum": report.Fail,
			}),
			check: "ckquorum", reason: "NOQUORUM", remedy: "start the missing",
		})
	})
}

// replicationStream checks what preflight knows about the writes of a master.
func replicationStream(t *testing.T, set *lab.Sentinel, cfg preflight.Config) {
	master, err := set.Master(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Run("a decision writes as much as the advice on the backlog assumes", func(t *testing.T) {
		cfg := cfg
		cfg.Calls, cfg.Pace = 1000, time.Microsecond
		// The hellos of the Sentinels are in the stream too, and there are more of them the longer the test takes.
		const helloBytes = 130
		// So is a DEL whenever the bucket has expired between two calls, which happens more often on a busy machine.
		const expiryBytes = 73 // with MULTI and EXEC around it
		written := func() int64 {
			expired, err := strconv.ParseInt(master.Client().InfoMap(t.Context(), "stats").Item("Stats", "expired_keys"), 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			return offset(t, master) - helloBytes*int64(callsOf(t, master, "publish")) - expiryBytes*expired
		}
		bytesBefore, callsBefore := written(), callsOf(t, master, "evalsha")
		// A measurement ends after some seconds, so on a busy machine it makes fewer calls than it was asked to.
		calls := 0
		for calls < cfg.Calls {
			run(t, cfg)
			made := callsOf(t, master, "evalsha") - callsBefore
			if made == calls {
				t.Fatal("preflight has not called the script")
			}
			calls = made
		}
		if each := float64(written()-bytesBefore) / float64(calls); each < 65 || each > 130 {
			t.Errorf("a decision adds %.0f bytes to the stream, the checks assume at most 130", each)
		}
	})
	t.Run("what others write is measured", func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		var writing sync.WaitGroup
		writing.Go(func() {
			for value := strings.Repeat("x", 10_000); ctx.Err() == nil; {
				master.Client().Set(ctx, "load", value, time.Minute)
			}
		})
		cfg := cfg
		cfg.Watch = 300 * time.Millisecond
		got := printed(t, run(t, cfg))
		stop()
		writing.Wait()
		if !strings.Contains(got, "64 MiB lasts") || strings.Contains(got, "assuming") {
			t.Error(got)
		}
	})
}

// scriptCalls is how often the node has been sent EVALSHA.
func callsOf(t *testing.T, n *lab.Node, command string) (calls int) {
	t.Helper()
	stats := n.Client().InfoMap(t.Context(), "commandstats").Val()["Commandstats"]["cmdstat_"+command]
	if stats == "" {
		return 0
	}
	if _, err := fmt.Sscanf(stats, "calls=%d", &calls); err != nil {
		t.Fatal(err)
	}
	return calls
}

func offset(t *testing.T, n *lab.Node) int64 {
	t.Helper()
	info := n.Client().InfoMap(t.Context(), "replication").Val()["Replication"]
	o, err := strconv.ParseInt(info["master_repl_offset"], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestRun_ChecksCertificates(t *testing.T) {
	certificates := labtest.NewCertificates(t) // which are good for a day
	server := labtest.NewServer(t, lab.Config{
		TLS: certificates, RedisLines: []string{"maxmemory 0", "maxmemory-policy noeviction", noSlowLog},
	})
	cfg := quick(server.URL())
	cfg.Data = redisconn.Access{
		CAFile: certificates.CAFile, CertFile: certificates.ClientCertFile, KeyFile: certificates.ClientKeyFile,
	}
	bare := status{
		"admin": report.Skip, "acl-excess": report.Warn, "default-user": report.Warn, "maxmemory": report.Warn,
		"eviction": report.Warn, "tls": report.Warn,
	}
	examine(t, cfg, fault{want: bare, check: "tls", reason: "expires in 0 days", remedy: "new certificate"})

	// Looking at a certificate must not look like an attack.
	stats := server.Client().InfoMap(t.Context(), "stats").Val()["Stats"]
	if stats["rejected_connections"] != "0" {
		t.Errorf("%s connections were rejected", stats["rejected_connections"])
	}

	cfg.Data.CAFile = labtest.NewCertificates(t).CAFile
	got := run(t, cfg)
	if s := statuses(got); s["reachable"] != report.Fail || s["tls"] != report.Fail {
		t.Errorf("another authority:\n%s", printed(t, got))
	}
}

// Servers may say what they like: nothing they say may break a run, a terminal or a secret.
func TestRun_SurvivesWhateverServersSay(t *testing.T) {
	t.Parallel()
	const secret = "s3cret-and-long"
	everything := []string{
		"+OK\r\n", "-ERR \x1b[31mred\ttab\r\n", ":1\r\n", "$-1\r\n", "*0\r\n", "*-1\r\n",
		"*2\r\n$1\r\nx\r\n*1\r\n:7\r\n", "$7\r\na:1\r\nb:\r\n", "-ERR got " + secret + "\r\n",
		"-NOPERM this user may not\r\n", "-LOADING not yet\r\n", "-MOVED 1 127.0.0.1:1\r\n", "?what\r\n",
		labtest.HangUp,
	}
	for _, all := range everything {
		for _, scheme := range []string{"redis://", "cluster://", "sentinel://"} {
			fake := labtest.NewFake(t, labtest.Healthy(func([]string) string { return all }))
			rude := labtest.NewFake(t, func([]string) string { return all })
			for _, server := range []*labtest.Fake{fake, rude} {
				url := scheme + server.Addr()
				if scheme == "sentinel://" {
					url += "/mymaster"
				}
				cfg := quick(url)
				cfg.Timeout = 200 * time.Millisecond
				cfg.Data = redisconn.Access{Username: "ratelimit", Password: secret}
				cfg.Sentinels = cfg.Data
				cfg.Admin = redisconn.Access{Username: "operator", Password: secret}
				text := printed(t, run(t, cfg)) // which looks for the passwords
				if strings.ContainsAny(text, "\x1b\t\r") {
					t.Errorf("%q at %s: control characters in:\n%q", all, scheme, text)
				}
			}
		}
	}
}

func TestRun_FailsIfItIsInterruptedInTheMeasurement(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	cfg := patient(server.URL())
	cfg.Pace, cfg.Total = time.Hour, time.Hour // The run stays in the pause after its first call.
	ctx, interrupt := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { _, err := preflight.Run(ctx, cfg); ended <- err }()
	labtest.Eventually(t, "a measured call", func() bool {
		return strings.Contains(server.Client().Info(t.Context(), "commandstats").Val(), "cmdstat_set:")
	})
	interrupt()
	if err := <-ended; err == nil {
		t.Error("there is a report, as if all checks were done")
	}
}

func TestRun_RejectsAnInvalidConfig(t *testing.T) {
	for name, cfg := range map[string]preflight.Config{
		"no URL":             {},
		"another scheme":     {URL: "http://x"},
		"no master":          {URL: "sentinel://x"},
		"no such file":       {URL: "sentinel://x/m", Data: redisconn.Access{PasswordFile: "/nowhere"}},
		"no such admin file": {URL: "cluster://x", Admin: redisconn.Access{PasswordFile: "/nowhere"}},
		"nor for one server": {URL: "redis://x", Admin: redisconn.Access{PasswordFile: "/nowhere"}},
	} {
		if _, err := preflight.Run(t.Context(), cfg); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
