package preflight_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// TestRun_FailsNothingAtAProvider: the commands that a provider keeps to itself are no fault of the deployment.
func TestRun_FailsNothingAtAProvider(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{RedisLines: []string{"maxmemory 64mb"}})
	for _, provider := range labtest.Providers() {
		t.Run(provider.String(), func(t *testing.T) {
			managed := labtest.NewManaged(t, provider, "tcp", server.Addr())
			got := run(t, patient(managed.URL()))
			s := statuses(got)
			if got.Worst == report.Fail || s["latency"] != 0 || s["script"] != 0 || s["role"] != 0 || s["acl"] != 0 {
				t.Error(printed(t, got))
			}
			if provider != labtest.Upstash && !strings.Contains(printed(t, got), "look in the console of its provider") &&
				!strings.Contains(printed(t, got), "may not send CONFIG GET") {
				t.Errorf("does not say where else to look:\n%s", printed(t, got))
			}
		})
	}
}

// TestRun_SaysWhichSchemeFits: the service cannot use a Cluster as one server, nor one server as a Cluster.
func TestRun_SaysWhichSchemeFits(t *testing.T) {
	t.Parallel()
	single := labtest.NewServer(t, lab.Config{})
	one := labtest.NewServer(t, lab.Config{RedisLines: []string{"cluster-enabled yes"}})
	client := one.Client()
	err := lab.Await(t.Context(), "the Cluster", func(ctx context.Context) error {
		_ = client.Do(ctx, "cluster", "addslotsrange", 0, 16383).Err() // It fails the second time.
		return client.Set(ctx, "key", "", time.Second).Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, provider := range []labtest.Provider{labtest.ElastiCache, labtest.MemoryDB} {
		managed := labtest.NewManaged(t, provider, "tcp", one.Addr())
		_, port, _ := net.SplitHostPort(managed.Addr())
		if err := client.ConfigSet(t.Context(), "cluster-announce-port", port).Err(); err != nil {
			t.Fatal(err)
		}
		if got := run(t, patient("cluster://"+managed.Addr())); got.Worst == report.Fail || statuses(got)["latency"] != 0 {
			t.Errorf("a Cluster of %v:\n%s", provider, printed(t, got))
		}
	}
	for name, test := range map[string]struct {
		url    string
		status report.Status
		remedy string
	}{
		"one server as a Cluster":         {strings.Replace(single.URL(), "redis:", "cluster:", 1), report.Fail, "write redis://"},
		"a Cluster of one node as server": {one.URL(), report.Warn, "write cluster://"},
	} {
		got := run(t, patient(test.url))
		if statuses(got)["setup"] != test.status || !strings.Contains(printed(t, got), test.remedy) {
			t.Errorf("%s:\n%s", name, printed(t, got))
		}
	}
}

// The ACL user may send neither ROLE nor INFO, and the service does without both.
func TestRun_WorksWithoutROLEAndINFO(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	server.SetUser("ratelimit", "s3cret", "~rl:*", "+evalsha", "+script|load", "+ping", "+time", "+get", "+set", "+pttl")
	cfg := patient(server.URL())
	cfg.Data = redisconn.Access{Username: "ratelimit", Password: "s3cret"}
	got := run(t, cfg)
	if s := statuses(got); s["role"] != 0 || s["latency"] != 0 || s["acl"] != report.Warn || got.Worst == report.Fail {
		t.Error(printed(t, got))
	}
}

// TestRun_DiscoveryService: Redis Enterprise names the master as Sentinels do, and says nothing else. The service is given
// by its address, and by a name that has a dead address, too.
func TestRun_DiscoveryService(t *testing.T) {
	before := net.DefaultResolver // also of the goroutines that the servers below start
	net.DefaultResolver = labtest.Names(0, "127.0.0.9", "127.0.0.1")
	t.Cleanup(func() { net.DefaultResolver = before })
	server := labtest.NewServer(t, lab.Config{})
	managed := labtest.NewManaged(t, labtest.RedisCloud, "tcp", server.Addr())
	host, master, _ := net.SplitHostPort(managed.Addr())
	text := func(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }
	service := labtest.NewFake(t, func(args []string) string {
		switch question := strings.ToLower(strings.Join(args[:min(2, len(args))], " ")); question {
		case "ping":
			return "+PONG\r\n"
		case "sentinel get-master-addr-by-name":
			return "*2\r\n" + text(host) + text(master)
		case "sentinel master":
			return "*8\r\n" + text("name") + text(args[2]) + text("ip") + text(host) + text("port") + text(master) +
				text("num-other-sentinels") + text("0")
		default:
			return "-ERR unknown command '" + question + "'\r\n"
		}
	})
	_, port, _ := net.SplitHostPort(service.Addr())
	got := run(t, patient("sentinel://discovery.test.:"+port+","+service.Addr()+"/db"))
	if got.Worst == report.Fail || len(got.Servers) != 2 || !strings.Contains(printed(t, got), "discovery service") {
		t.Error(printed(t, got))
	}
}

// TestRun_DistantServer: opening a connection, the questions and the calls all take longer.
func TestRun_DistantServer(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	proxy := labtest.NewProxy(t, "tcp", server.Addr())
	proxy.Delay(20 * time.Millisecond)
	cfg := patient("redis://" + proxy.Addr())
	cfg.Calls = 2000 // which would take a minute
	got := run(t, cfg)
	if s := statuses(got); got.Worst == report.Fail || s["latency"] != 0 {
		t.Error(printed(t, got))
	}
}
