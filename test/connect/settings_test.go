//go:build slow

package connect_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// mistake is a set-up in which the service cannot charge.
type mistake struct {
	name string
	// wrong has settings as for environment. cure is appended to them, with the printed pairs in place of PAIRS.
	wrong, cure string
	// repair cures it in Redis instead.
	repair func(*testing.T)
	// preflight and page are texts that the remedies of preflight and of the status page must contain. In drop-in mode,
	// both must contain dropIn. Without that text, the mistake is tested only in normal mode.
	preflight, page, dropIn string
	// isSilent is set if preflight must wait for its timeout.
	isSilent bool
	// hasNoFailover is set if preflight also fails a lack of masters or Redis replicas.
	hasNoFailover bool
}

// otherHost is an address of this machine that no certificate has.
const otherHost = "127.0.0.2"

func atOtherHost(text string) string { return strings.ReplaceAll(text, "127.0.0.1", otherHost) }

// steady returns the settings of servers that do not fail over on a busy machine. With TLS, they listen at otherHost too.
func steady(c *lab.Certificates) lab.Config {
	cfg := lab.Config{TLS: c, DownAfter: 20 * time.Second, FailoverTimeout: time.Minute, NodeTimeout: 10 * time.Second}
	if c != nil {
		cfg.RedisLines = []string{"bind 127.0.0.1 " + otherHost}
		cfg.SentinelLines = cfg.RedisLines
	}
	return cfg
}

func withTLS(server string, c *lab.Certificates) string {
	return fmt.Sprintf(" %[1]s-tls=true %[1]s-ca=%[2]s %[1]s-cert=%[3]s %[1]s-key=%[4]s ", server, c.CAFile, c.ClientCertFile, c.ClientKeyFile)
}

func withoutTLS(server string) string {
	return fmt.Sprintf(" %[1]s-tls= %[1]s-ca= %[1]s-cert= %[1]s-key= ", server)
}

func do(t *testing.T, n *lab.Node, args ...any) {
	kit.Check(t, n.Client().Do(t.Context(), args...).Err())
}

func mistakesWithOneServer(t *testing.T) []mistake {
	c, expired := labtest.NewCertificates(t), labtest.NewCertificates(t)
	url := func(address string) string { return "redis=redis://" + address }
	plain, secure := kit.Redis(t).Addr(), labtest.NewServer(t, steady(c)).Addr()
	tls, stranger := url(secure)+withTLS("redis", c), "redis-ca="+expired.CAFile
	old := labtest.NewServer(t, steady(expired))
	do(t, old.Node, "PING") // This connection outlasts the certificate.
	renewed := kit.TempFile(t, "renewed.pem", kit.Read(t, expired.ServerCertFile)+kit.Read(t, expired.ServerKeyFile))
	labtest.ExpireServer(t, expired)
	do(t, old.Node, "CONFIG", "SET", "tls-cert-file", expired.ServerCertFile)
	secrets := lab.NewSecrets()
	ours, withoutSelect := labtest.NewServer(t, lab.Config{Secrets: secrets}), labtest.NewServer(t, lab.Config{Secrets: secrets})
	do(t, withoutSelect.Node, "ACL", "SETUSER", "ratelimit", "-select")
	login := " redis-username=ratelimit redis-password=" + secrets.Service
	with := func(lines ...string) string { return labtest.NewServer(t, lab.Config{RedisLines: lines}).Addr() }
	follows := "replicaof 127.0.0.1 " + kit.Port(kit.Redis(t).Addr())

	all := []mistake{
		{name: "TLS only in Redis", wrong: url(secure), cure: tls, preflight: "set --redis-tls", page: "--redis-tls", dropIn: "REDIS_TLS"},
		{
			name: "TLS only in the service", wrong: url(plain) + " redis-tls=true", cure: "redis-tls=", isSilent: true,
			preflight: "remove --redis-tls", page: "--redis-tls", dropIn: "REDIS_TLS",
		},
		{name: "no CA", wrong: tls + "redis-ca=", cure: tls, preflight: "--redis-ca", page: "--redis-ca", dropIn: "REDIS_TLS_CACERT"},
		{name: "a wrong CA", wrong: tls + stranger, cure: tls, preflight: "--redis-ca", page: "--redis-ca", dropIn: "REDIS_TLS_CACERT"},
		{
			name: "a wrong CA with any name", wrong: tls + stranger + " redis-any-name=true", cure: tls,
			preflight: "--redis-ca", page: "--redis-ca", dropIn: "REDIS_TLS_CACERT",
		},
		{
			name: "an expired certificate with any name", wrong: url(old.Addr()) + withTLS("redis", expired) + "redis-any-name=true",
			repair: func(t *testing.T) {
				do(t, old.Node, "CONFIG", "SET", "tls-cert-file", renewed, "tls-key-file", renewed)
			},
			preflight: "renew", page: "renew", dropIn: "renew",
		},
		{
			name: "a wrong host", wrong: atOtherHost(tls), cure: url("localhost:" + kit.Port(secure)),
			preflight: "host name of the certificate in --redis", page: "hostname in --redis", dropIn: "in REDIS_URL",
		},
		{
			name: "no client certificate", wrong: tls + "redis-cert= redis-key=", cure: tls,
			preflight: "--redis-cert", page: "--redis-cert", dropIn: "REDIS_TLS_CLIENT_CERT",
		},
		{
			name: "no password", wrong: url(ours.Addr()), cure: login,
			preflight: "RATELIMIT_REDIS_PASSWORD", page: "RATELIMIT_REDIS_PASSWORD", dropIn: "REDIS_AUTH",
		},
		{
			name: "a key prefix with our ACL", wrong: url(ours.Addr()) + login + " redis-key-prefix=prod:", cure: "redis-key-prefix=",
			preflight: "--redis-key-prefix", page: "--redis-key-prefix", dropIn: "CACHE_KEY_PREFIX",
		},
		{name: "as a Cluster", wrong: "redis=cluster://" + plain, cure: url(plain), preflight: "redis://", page: "scheme", dropIn: "REDIS_TYPE"},
		{
			name: "as a Cluster with our ACL", wrong: "redis=cluster://" + ours.Addr() + login, cure: url(ours.Addr()),
			preflight: "redis://", page: "scheme", dropIn: "REDIS_TYPE",
		},
		{
			name: "as a Sentinel", wrong: "redis=sentinel://" + plain + "/mymaster", cure: url(plain),
			preflight: "redis://", page: "scheme", dropIn: "REDIS_TYPE",
		},
		{
			name: "database 16 with our ACL", wrong: url(ours.Addr()) + "/16" + login, cure: url(ours.Addr()) + "/3",
			preflight: "database in --redis", page: "database", dropIn: "database",
		},
		{
			name: "a database without the permission", wrong: url(withoutSelect.Addr()) + "/3" + login,
			repair:    func(t *testing.T) { do(t, withoutSelect.Node, "ACL", "SETUSER", "ratelimit", "+select") },
			preflight: "+select", page: "permissions that ratelimit preflight names", dropIn: "ACL user",
		},
	}
	for name, address := range map[string]string{
		"a Redis replica":          with(follows),
		"a writable Redis replica": with(follows, "replica-read-only no"),
		"no scripts":               with(`rename-command EVALSHA ""`, `rename-command SCRIPT ""`),
		"a closed port":            kit.Address(t),
		"HTTP":                     kit.Backend(t, http.NotFoundHandler()),
		"Memcached":                labtest.NewFake(t, func([]string) string { return "ERROR\r\n" }).Addr(),
		"a hang-up":                labtest.NewListener(t, func(net.Conn) {}).Addr(),
		"silence":                  labtest.NewListener(t, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }).Addr(),
	} {
		all = append(all, mistake{
			name: name, wrong: url(address), cure: url(plain), isSilent: name == "silence",
			preflight: "--redis", page: "--redis", dropIn: "REDIS_URL",
		})
	}
	return all
}

func mistakesWithSentinels(t *testing.T) []mistake {
	c, cfg := labtest.NewCertificates(t), steady(nil)
	set := labtest.NewSentinel(t, cfg)
	plain, first := "redis="+set.URL(), set.Sentinels()[0].Addr()
	secure := "redis=" + labtest.NewSentinel(t, steady(c)).URL()
	tls := secure + withTLS("redis", c) + withTLS("sentinel", c)
	cfg.Secrets = lab.NewSecrets()
	ours := "redis=" + labtest.NewSentinel(t, cfg).URL() + " redis-username=ratelimit redis-password=" + cfg.Secrets.Service
	return []mistake{
		{name: "TLS only in the servers", wrong: secure, cure: tls, preflight: "set --sentinel-tls", page: "--sentinel-tls", dropIn: "REDIS_TLS"},
		{
			name: "TLS only in the service", wrong: plain + " redis-tls=true sentinel-tls=true", cure: "redis-tls= sentinel-tls=",
			isSilent: true, preflight: "remove --sentinel-tls", page: "--sentinel-tls", dropIn: "REDIS_TLS",
		},
		{name: "TLS only to the Sentinels", wrong: tls + withoutTLS("redis"), cure: tls, preflight: "set --redis-tls", page: "--redis-tls"},
		{name: "no CA", wrong: tls + "sentinel-ca=", cure: tls, preflight: "--sentinel-ca", page: "--sentinel-ca"},
		{
			name: "a wrong host", wrong: atOtherHost(tls), cure: "sentinel-any-name=true redis-any-name=true",
			preflight: "last resort, set --sentinel-any-name: any server", page: "--sentinel-any-name: any server",
			dropIn: "REDIS_TLS_SKIP_HOSTNAME_VERIFICATION",
		},
		{
			name: "no password", wrong: ours, cure: "sentinel-username=ratelimit sentinel-password=" + cfg.Secrets.SentinelService,
			preflight: "RATELIMIT_SENTINEL_PASSWORD", page: "RATELIMIT_SENTINEL_PASSWORD", dropIn: "REDIS_SENTINEL_AUTH",
		},
		{name: "as a Cluster", wrong: "redis=cluster://" + first, cure: plain, preflight: "sentinel://", page: "scheme", dropIn: "REDIS_TYPE"},
		{name: "as one server", wrong: "redis=redis://" + first, cure: plain, preflight: "sentinel://", page: "scheme", dropIn: "REDIS_TYPE"},
		{name: "a wrong master name", wrong: plain + "2", cure: plain, preflight: "master's name in --redis", page: "master name", dropIn: "REDIS_URL"},
		{name: "database 16", wrong: plain + "?db=16", cure: plain + "?db=3", preflight: "database in --redis", page: "database in --redis"},
	}
}

// announce has each node of a Cluster announce another host or port, and waits until all have heard of it.
func announce(t *testing.T, set *lab.Cluster, setting string, value func() string) {
	values := map[string]int{}
	for _, n := range set.Data() {
		v := value()
		values[v]++
		do(t, n, "CONFIG", "SET", setting, v)
	}
	for _, n := range set.Data() {
		for v, count := range values {
			labtest.Eventually(t, "gossip", func() bool { return strings.Count(n.Client().ClusterNodes(t.Context()).Val(), v) >= count })
		}
	}
}

func mistakesWithACluster(t *testing.T) []mistake {
	c, cfg := labtest.NewCertificates(t), steady(nil)
	set := labtest.NewCluster(t, cfg)
	plain, first := "redis="+set.URL(), set.Data()[0].Addr()

	secure := labtest.NewCluster(t, steady(c))
	announce(t, secure, "cluster-announce-hostname", func() string { return otherHost })
	for _, n := range secure.Data() {
		do(t, n, "CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname")
	}
	tls := "redis=" + secure.URL() + withTLS("redis", c) + "redis-any-name=true "

	cfg.Replicas = lab.None
	published := labtest.NewCluster(t, cfg)
	announce(t, published, "cluster-announce-port", func() string { return kit.Port(kit.Address(t)) })
	pair := func(from, to int) string {
		port := published.Data()[from].Client().ConfigGet(t.Context(), "cluster-announce-port").Val()["cluster-announce-port"]
		return "127.0.0.1:" + port + "=" + published.Data()[to].Addr()
	}
	onePair := "redis=" + published.URL() + " redis-nat=" + pair(0, 0)
	empty := newEmptyCluster(t)
	return []mistake{
		{name: "TLS only in Redis", wrong: "redis=" + secure.URL(), cure: tls, preflight: "set --redis-tls", page: "--redis-tls", dropIn: "REDIS_TLS"},
		{
			name: "TLS only in the service", wrong: plain + " redis-tls=true", cure: "redis-tls=", isSilent: true,
			preflight: "remove --redis-tls", page: "--redis-tls", dropIn: "REDIS_TLS",
		},
		{
			name: "the certificates lack the announced host", wrong: tls + "redis-any-name=", cure: tls,
			preflight: "last resort, set --redis-any-name: any server", page: "--redis-any-name: any server",
			dropIn: "REDIS_TLS_SKIP_HOSTNAME_VERIFICATION",
		},
		{
			name: "the same with pairs", wrong: tls + "redis-any-name=", cure: "redis-nat=PAIRS",
			preflight: "--redis-nat", page: "must announce hostnames", dropIn: "announce",
		},
		{
			name: "published ports", wrong: "redis=" + published.URL(), cure: "redis-nat=PAIRS", hasNoFailover: true,
			preflight: "--redis-nat", page: "--redis-nat", dropIn: "RATELIMIT_REDIS_NAT",
		},
		{name: "too few pairs", wrong: onePair, cure: "redis-nat=PAIRS", hasNoFailover: true, preflight: "--redis-nat", page: "--redis-nat"},
		{
			name: "swapped pairs", wrong: onePair + "," + pair(1, 2) + "," + pair(2, 1), cure: "redis-nat=PAIRS", hasNoFailover: true,
			preflight: "--redis-nat", page: "--redis-nat",
		},
		{name: "as one server", wrong: "redis=redis://" + first, cure: plain, preflight: "cluster://", page: "cluster://", dropIn: "REDIS_TYPE"},
		{
			name: "as one server with TLS", wrong: tls + "redis-tls= redis=rediss://" + secure.Data()[0].Addr(), cure: tls,
			preflight: "set --redis-tls", page: "set --redis-tls",
		},
		{
			name: "as a Sentinel", wrong: "redis=sentinel://" + first + "/mymaster", cure: plain,
			preflight: "cluster://", page: "scheme", dropIn: "REDIS_TYPE",
		},
		{name: "a database", wrong: "redis=redis://" + first + "/3", cure: plain, preflight: "only database 0", page: "database", dropIn: "database"},
		{
			name: "never created", wrong: "redis=cluster://" + empty.Addr(), hasNoFailover: true,
			repair:    func(t *testing.T) { do(t, empty.Node, "CLUSTER", "ADDSLOTSRANGE", 0, 16383) },
			preflight: "--cluster create", page: "--cluster create", dropIn: "--cluster create",
		},
	}
}

// newEmptyCluster returns a node that knows no slot and no other node.
func newEmptyCluster(t *testing.T) *labtest.Server {
	return labtest.NewServer(t, lab.Config{RedisLines: []string{
		"cluster-enabled yes", "cluster-require-full-coverage no", "cluster-port " + kit.Port(kit.Address(t)),
	}})
}

func TestWrongSetting_FailsPreflightAndIsNamed(t *testing.T) {
	t.Parallel()
	for name, mistakes := range map[string]func(*testing.T) []mistake{
		"one server": mistakesWithOneServer, "Sentinels": mistakesWithSentinels, "a Cluster": mistakesWithACluster,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, m := range mistakes(t) {
				t.Run(m.name, m.run)
			}
		})
	}
}

var natPairs = regexp.MustCompile(`\S+:\d+=\S+`)

func (m mistake) run(t *testing.T) {
	t.Parallel()
	remedy := m.wantAdvice(t, m.preflight, m.page, false)
	if m.dropIn != "" {
		m.wantAdvice(t, m.dropIn, m.dropIn, true)
	}
	if m.repair != nil {
		m.repair(t)
	}
	cured := m.wrong + " " + strings.Replace(m.cure, "PAIRS", natPairs.FindString(remedy), 1)
	m.wantToWork(t, cured, false)
	if m.dropIn != "" {
		m.wantToWork(t, cured, true)
	}
}

// wantAdvice returns the remedy of preflight that has the text.
func (m mistake) wantAdvice(t *testing.T, inPreflight, onPage string, isDropIn bool) string {
	r, timeout := startReplica(t, m.wrong, isDropIn), "1m"
	if m.isSilent {
		timeout = "1s"
	}
	failed := preflight(t, environment(t, m.wrong, isDropIn), timeout)
	i := slices.IndexFunc(failed, func(r result) bool { return strings.Contains(r.Remedy, inPreflight) })
	if i < 0 {
		t.Fatalf("no remedy of preflight has %q: %+v", inPreflight, failed)
	}
	if slices.ContainsFunc(failed, func(r result) bool { return r.Check == "sentinels" }) {
		t.Errorf("preflight advises more Sentinels: %+v", failed)
	}
	if before := r.awaitAdvice(onPage); strings.Contains(before, "Repair Redis") || strings.Contains(before, "Wait ") {
		t.Errorf("the page blames Redis first: %s", before)
	}
	kit.Check(t, r.Kill())
	return failed[i].Remedy
}

func (m mistake) wantToWork(t *testing.T, settings string, isDropIn bool) {
	r := startReplica(t, settings, isDropIn)
	kit.Await(t, labtest.Timeout, "the cured service to charge", r.charge)
	kit.Check(t, r.Kill())
	kit.Await(t, labtest.Timeout, "preflight to pass", func(context.Context) error {
		for _, failed := range preflight(t, environment(t, settings, isDropIn), "1m") {
			if !m.hasNoFailover || !slices.Contains([]string{"master-hosts", "replicas", "cluster-replicas"}, failed.Check) {
				return fmt.Errorf("%+v", failed)
			}
		}
		return nil
	})
}

func TestOutage_NamesTheSettingsOnlyBeforeTheFirstConnection(t *testing.T) {
	t.Parallel()
	redis := kit.Redis(t)
	redis.Kill()
	r := startReplica(t, "redis="+redis.URL(), false)
	if before := r.awaitAdvice("Repair Redis"); !strings.Contains(before, "check its settings first") {
		t.Errorf("at first, the page says: %s", before)
	}
	redis.Restart()
	kit.Await(t, labtest.Timeout, "a charge", r.charge)
	redis.Kill()
	if before := r.awaitAdvice("Repair Redis"); strings.Contains(before, "--redis") {
		t.Errorf("in a later outage, the page says: %s", before)
	}
}

func TestCluster_WithoutSlotsIsNotGreenWhileIdle(t *testing.T) {
	t.Parallel()
	r := startReplica(t, "redis=cluster://"+newEmptyCluster(t).Addr(), false)
	labtest.Eventually(t, "the problem", func() bool { return strings.Contains(r.advice(), "--cluster create") })
}

func TestCommands_NameAnInvalidRedisURLInDropInMode(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"", "preflight", "bucket tenant=acme", "drill --attach"} {
		cmd := exec.CommandContext(t.Context(), kit.Binary(t), strings.Fields(command)...)
		cmd.Env = environment(t, "redis=redis://"+strings.Join(kit.Addresses(t, 2), ","), true)
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "REDIS_TYPE=cluster") || strings.Contains(string(out), "is missing") {
			t.Errorf("ratelimit %s: %v\n%s", command, err, out)
		}
	}
}
