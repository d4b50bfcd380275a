package sentinel

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

func TestMain(m *testing.M) {
	// The first lookup makes channels that all resolvers share. They must not belong to a synctest bubble.
	_, _ = labtest.Names(0, "127.0.0.1").LookupHost(context.Background(), "sentinel.test.")
	net.DefaultResolver = labtest.Names(400*time.Millisecond, "127.0.0.1")
	goleak.VerifyTestMain(m)
}

const name = "mymaster"

// diary writes down what a watcher reports.
type diary struct {
	mu       sync.Mutex
	events   []Event
	switches []Switch
	quorums  []Quorum
	contacts []Contact
}

func (d *diary) observe(n Notice) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch n := n.(type) {
	case Event:
		d.events = append(d.events, n)
	case Switch:
		d.switches = append(d.switches, n)
	case Quorum:
		d.quorums = append(d.quorums, n)
	case Contact:
		d.contacts = append(d.contacts, n)
	}
}

func (d *diary) told() []Event {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.events)
}

func (d *diary) switched() []Switch {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.switches)
}

func (d *diary) quorumsTold() []Quorum {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.quorums)
}

// problems are those that were reported of each Sentinel.
func (d *diary) problems() map[string][]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := map[string][]string{}
	for _, c := range d.contacts {
		if c.Problem != "" {
			all[c.Sentinel] = append(all[c.Sentinel], c.Problem)
		}
	}
	return all
}

// rig is a running watcher and what it reports.
type rig struct {
	*Watcher
	*diary
	t testing.TB
}

// patient is for real servers. A busy machine does not reach its timeouts.
var patient = timing{
	poll: defaultTiming.poll, alert: defaultTiming.alert, connect: labtest.Timeout, timeout: labtest.Timeout,
	forget: time.Minute,
}

// network has fake Sentinels, and watchers of them. It needs a synctest bubble.
type network struct {
	*memredis.Network
	t *testing.T
}

func newNetwork(t *testing.T) network { return network{memredis.New(t), t} }

// fake starts a Sentinel that answers as the play says.
func (n network) fake(p play) *memredis.Server { return n.NewServer(acting(p)) }

// watch runs a watcher with the times of the product.
func (n network) watch(cfg Config) *rig { return n.watchWith(cfg, defaultTiming) }

func (n network) watchWith(cfg Config, times timing) *rig {
	n.t.Helper()
	cfg.Sentinels.Dialer = n
	return watchWith(n.t, cfg, times)
}

// watchWith runs a watcher until the test ends.
func watchWith(t testing.TB, cfg Config, times timing) *rig {
	t.Helper()
	r := &rig{t: t, diary: &diary{}}
	cfg.Observe, cfg.Master = r.observe, cmp.Or(cfg.Master, name)
	var err error
	if r.Watcher, err = New(cfg); err != nil {
		t.Fatal(err)
	}
	r.timing = times
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	return r
}

// resolve waits for the master's address.
func (r *rig) resolve() string {
	r.t.Helper()
	return r.target().Address
}

// target waits for the master.
func (r *rig) target() redisconn.Target {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), labtest.Timeout)
	defer cancel()
	target, err := r.Resolve(ctx)
	if err != nil {
		r.t.Fatalf("Resolve: %v; stats: %+v", err, r.Stats())
	}
	return target
}

// await waits until the stats are as condition wants them.
func (r *rig) await(what string, condition func(s Stats) bool) {
	r.t.Helper()
	defer func() {
		if r.t.Failed() {
			r.t.Logf("stats: %+v", r.Stats())
		}
	}()
	labtest.Eventually(r.t, what, func() bool { return condition(r.Stats()) })
}

// play is how a fake Sentinel behaves.
type play struct {
	id       string // 40 hex digits
	master   string // host:port
	epoch    int
	flags    string
	peers    []string // host:port or host:port=id
	replicas []string // host:port
	events   string   // what it says right after the subscription
	password string
	override map[string]string // raw replies by "command subcommand", in lower case
}

func acting(p play) labtest.Answer {
	return func(args []string) string {
		if args[0] == "auth" && p.password != "" {
			if args[len(args)-1] == p.password {
				return "+OK\r\n"
			}
			return "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
		}
		command := strings.ToLower(strings.Join(args[:min(len(args), 2)], " "))
		if reply, ok := p.override[command]; ok {
			return reply
		}
		return p.reply(command, args)
	}
}

func (p play) reply(command string, args []string) string {
	if args[0] == "sentinel" && len(args) > 2 && args[2] != name {
		if command == "sentinel get-master-addr-by-name" {
			return "*-1\r\n"
		}
		return "-ERR No such master with that name\r\n"
	}
	switch command {
	case "psubscribe *":
		return array("psubscribe", "*") + p.events
	case "ping":
		return array("pong", "")
	case "sentinel myid":
		return bulk(p.id)
	case "sentinel get-master-addr-by-name":
		host, port, _ := net.SplitHostPort(p.master)
		return array(host, port)
	case "sentinel master":
		return array("name", name, "flags", "master"+p.flags, "config-epoch", fmt.Sprint(p.epoch),
			"num-other-sentinels", fmt.Sprint(len(p.peers)), "quorum", "2")
	case "sentinel sentinels":
		return described(p.peers)
	case "sentinel replicas":
		return described(p.replicas)
	case "sentinel ckquorum":
		return "+OK 1 usable Sentinels. Quorum and failover authorization can be reached\r\n"
	default:
		return "-ERR unknown command\r\n"
	}
}

func described(addresses []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(addresses))
	for _, a := range addresses {
		address, id, _ := strings.Cut(a, "=")
		host, port, _ := net.SplitHostPort(address)
		b.WriteString(array("ip", host, "port", port, "runid", id, "flags", "slave", "master-link-status", "ok"))
	}
	return b.String()
}

func array(words ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(words))
	for _, w := range words {
		b.WriteString(bulk(w))
	}
	return b.String()
}

func bulk(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }

func pmessage(channel, payload string) string { return array("pmessage", "*", channel, payload) }

// id is a Sentinel's, made of one digit.
func id(digit string) string { return strings.Repeat(digit, 40) }
