//go:build slow

package preflight_test

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	redisconf "github.com/honestlimit/ratelimit/deploy/redis"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/preflight"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestHostNames_SurviveFailoversUntilTheFirstMasterLeadsAgain(t *testing.T) {
	t.Parallel()
	sentinelLines, nodeLines := adviceForNames(t)
	s := newNamedSet(t, sentinelLines, nodeLines)
	s.wantNoWarning()
	for range s.nodes {
		s.crashMaster()
		s.wantNoWarning()
	}
}

// The deployment has followed the advice without its line for data nodes.
func TestHostNames_CanBeRepairedAfterAFailover(t *testing.T) {
	t.Parallel()
	sentinelLines, _ := adviceForNames(t)
	s := newNamedSet(t, sentinelLines, nil)
	withoutAdmin := s.cfg
	withoutAdmin.Admin = redisconn.Access{}
	s.wantWarning(s.cfg, "return from a failover as its IP address")
	s.wantWarning(withoutAdmin, "some data nodes by name and others by IP address")
	s.crashMaster()
	s.wantWarning(withoutAdmin, "knows one data node as both")

	for _, n := range s.nodes {
		s.paste(n.Client(), excerpt.HostNamesAnnounce)
	}
	s.resetSentinels()
	s.wantWarning(s.cfg, "knows the master as 127.0.0.1")
	s.forceFailover()
	s.resetSentinels()
	s.wantNoWarning()
	s.crashMaster()
	s.wantNoWarning()
}

// adviceForNames returns the lines that the comment in sentinel.conf gives for Sentinels, and for data nodes.
func adviceForNames(t *testing.T) (sentinelLines, nodeLines []string) {
	advice := regexp.MustCompile(`(?s)# To use names.*?\n\n`).FindString(kit.Read(t, kit.Root(t)+"/deploy/redis/sentinel.conf"))
	for text := range strings.Lines(strings.ReplaceAll(advice, "NAME", "localhost")) {
		switch line, isSetting := strings.CutPrefix(strings.TrimSpace(text), "#   "); {
		case isSetting && strings.HasPrefix(line, "sentinel "):
			sentinelLines = append(sentinelLines, line)
		case isSetting:
			nodeLines = append(nodeLines, line)
		}
	}
	return sentinelLines, nodeLines
}

// namedSet has three data nodes and three Sentinels, all named localhost. The data nodes lead in turn.
type namedSet struct {
	t         *testing.T
	nodes     []*labtest.Server
	sentinels []*redis.Client
	master    int
	counted   int64
	cfg       preflight.Config
}

// bothLoopbacks is for machines on which localhost is ::1.
const bothLoopbacks = "bind 127.0.0.1 -::1"

func newNamedSet(t *testing.T, sentinelLines, nodeLines []string) *namedSet {
	s, secrets := &namedSet{t: t}, lab.NewSecrets()
	for i := range 3 {
		lines := append(slices.Clone(nodeLines), bothLoopbacks)
		if i > 0 {
			lines = append(lines, "replicaof localhost "+kit.Port(s.nodes[0].Addr()))
		}
		s.nodes = append(s.nodes, labtest.NewServer(t, lab.Config{Secrets: secrets, MinReplicas: 1, RedisLines: lines}))
	}
	addrs := kit.Addresses(t, 3)
	for _, addr := range addrs {
		s.startSentinel(addr, secrets, sentinelLines)
	}
	s.setPeriods(shortPeriods)
	s.cfg = patient("sentinel://" + strings.Join(addrs, ",") + "/" + lab.MasterName)
	s.cfg.Data = access(lab.Login{Username: "ratelimit", Password: secrets.Service})
	s.cfg.Sentinels = access(lab.Login{Username: "ratelimit", Password: secrets.SentinelService})
	s.cfg.Admin = access(lab.Login{Username: "operator", Password: secrets.Operator})
	s.awaitHealth()
	s.count()
	return s
}

func (s *namedSet) startSentinel(addr string, secrets *lab.Secrets, lines []string) {
	t, dir := s.t, s.t.TempDir()
	values := map[string]string{
		"REDIS_DIR": dir, "REDIS_MASTER_HOST": "localhost", "REDIS_MASTER_PORT": kit.Port(s.nodes[0].Addr()), "SENTINEL_QUORUM": "2",
		"RATELIMIT_SENTINEL_PASSWORD": secrets.SentinelService, "SENTINEL_REDIS_PASSWORD": secrets.Sentinel,
		"SENTINEL_PEER_PASSWORD": secrets.Peer, "OPERATOR_PASSWORD": secrets.Operator,
	}
	users, err := redisconf.Render(redisconf.SentinelUsers, values)
	kit.Check(t, err)
	kit.Write(t, dir+"/"+redisconf.SentinelUsers, users)
	conf, err := redisconf.Render(redisconf.Sentinel, values)
	kit.Check(t, err)
	kit.Write(t, dir+"/sentinel.conf", strings.Join(slices.Concat(lines, []string{
		conf, bothLoopbacks, "port " + kit.Port(addr), "sentinel failover-timeout mymaster 10000\n",
	}), "\n"))
	p := kit.Start(t, lab.Command{Path: "redis-server", Args: []string{dir + "/sentinel.conf", "--sentinel"}})
	kit.AwaitReady(t, p, lab.Listens("tcp", addr))
	client := redisconn.NewClient(redisconn.Target{Address: addr, Username: "operator", Password: redisconn.Secret(secrets.Operator)}, testTimeout)
	t.Cleanup(func() { _ = client.Close() })
	s.sentinels = append(s.sentinels, client)
}

// Milliseconds between the INFO calls of a Sentinel, and between its hello messages. The short ones save time.
const (
	shortPeriods   = "info-period 200 publish-period 200"
	defaultPeriods = "info-period 10000 publish-period 2000"
)

func (s *namedSet) setPeriods(periods string) {
	for _, sentinel := range s.sentinels {
		kit.Check(s.t, sentinel.Do(s.t.Context(), words("sentinel debug "+periods)...).Err())
	}
}

// awaitHealth waits until the other data nodes follow the master, and all Sentinels have seen that.
func (s *namedSet) awaitHealth() {
	s.t.Helper()
	master := s.nodes[s.master]
	client, port := master.Client(), kit.Port(master.Addr())
	kit.Await(s.t, 2*testTimeout, "a healthy set", func(ctx context.Context) error {
		if info := client.Info(ctx, "replication").Val(); !strings.Contains(info, "min_slaves_good_slaves:2") {
			return fmt.Errorf("the master has:\n%s", info)
		}
		for _, sentinel := range s.sentinels {
			info := sentinel.Info(ctx, "sentinel").Val()
			reply := sentinel.Do(ctx, "sentinel", "replicas", lab.MasterName).Val()
			replicas, err := redisconn.ParseList(reply)
			isLost := func(r redisconn.Fields) bool {
				return r["flags"] != "slave" || r["master-link-status"] != "ok" || r["master-port"] != port
			}
			isWhole := regexp.MustCompile(`status=ok,address=[^,]*:` + port + `,slaves=[2-4],sentinels=3`).MatchString(info)
			if err != nil || !isWhole || slices.ContainsFunc(replicas, isLost) {
				return fmt.Errorf("a Sentinel has:\n%s%v", info, reply)
			}
		}
		return nil
	})
}

// failOver makes the next data node the master, by a fault of the current one.
func (s *namedSet) failOver(fault func()) {
	t := s.t
	s.master = (s.master + 1) % len(s.nodes)
	next := s.nodes[s.master]
	send(t, next.Node, words("config set replica-priority 1"))
	for _, sentinel := range s.sentinels {
		labtest.Eventually(t, "the new priority", func() bool {
			return strings.Contains(fmt.Sprint(sentinel.Do(t.Context(), "sentinel", "replicas", lab.MasterName).Val()), "slave-priority 1 ")
		})
	}
	fault()
	s.awaitHealth()
	send(t, next.Node, words("config set replica-priority 100"))
	send(t, next.Node, words("config rewrite"))

	log, err := next.Log()
	kit.Check(t, err)
	if regexp.MustCompile(`Connecting to MASTER \S+:` + kit.Port(next.Addr())).MatchString(log) {
		t.Fatalf("the new master was told to replicate itself:\n%s", log)
	}
	s.count()
}

// count increments a counter on the master, which must have all earlier increments, and waits for the replicas.
func (s *namedSet) count() {
	conn := s.nodes[s.master].Client().Conn()
	defer conn.Close()
	s.counted++
	if got, err := conn.Incr(s.t.Context(), "counter").Result(); got != s.counted {
		s.t.Fatalf("the counter is %d, want %d: %v", got, s.counted, err)
	}
	kit.Check(s.t, conn.Wait(s.t.Context(), 2, testTimeout).Err())
}

// crashMaster restarts it after the Sentinels have replaced it.
func (s *namedSet) crashMaster() {
	old := s.nodes[s.master]
	s.failOver(func() {
		old.Kill()
		s.awaitSwitch()
		old.Restart()
	})
}

// forceFailover sends SENTINEL FAILOVER under the default periods. The leader takes a second to announce the new master.
// The other Sentinels demote it if they hear nothing for four publish periods, which is only 0.8 s with the short ones.
func (s *namedSet) forceFailover() {
	s.failOver(func() {
		s.setPeriods(defaultPeriods)
		kit.Check(s.t, s.sentinels[0].Do(s.t.Context(), "sentinel", "failover", lab.MasterName).Err())
		s.awaitSwitch()
		s.setPeriods(shortPeriods)
	})
}

func (s *namedSet) awaitSwitch() {
	for _, sentinel := range s.sentinels {
		labtest.Eventually(s.t, "the switch", func() bool {
			return strings.Contains(sentinel.Info(s.t.Context(), "sentinel").Val(), ":"+kit.Port(s.nodes[s.master].Addr())+",")
		})
	}
}

func (s *namedSet) resetSentinels() {
	for _, sentinel := range s.sentinels {
		s.paste(sentinel, excerpt.HostNamesReset)
		s.awaitHealth()
	}
}

func (s *namedSet) paste(server *redis.Client, e excerpt.Excerpt) {
	for line := range strings.Lines(strings.ReplaceAll(e.Text(s.t), "redis-1.example.com", "localhost")) {
		kit.Check(s.t, server.Do(s.t.Context(), words(line)...).Err())
	}
}

func (s *namedSet) wantNoWarning() {
	s.t.Helper()
	awaitResult(s.t, s.cfg, report.Result{Check: "names", Status: report.Pass, Reason: "names are resolved and announced"})
}

func (s *namedSet) wantWarning(cfg preflight.Config, reason string) {
	s.t.Helper()
	var all []string
	for _, sentinel := range s.sentinels {
		all = append(all, sentinel.Options().Addr)
	}
	awaitResult(s.t, cfg, report.Result{Check: "names", Status: report.Warn, Where: all, Reason: reason, Remedy: "replica-announce-ip"})
}
