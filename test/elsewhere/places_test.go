//go:build timed

package elsewhere_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Redis decides whatever a provider keeps to itself, and also where it has shards behind its one address.
func TestProviders(t *testing.T) {
	t.Parallel()
	server := kit.Redis(t).Node
	shards := labtest.NewCluster(t, lab.Config{Masters: 1, Replicas: lab.None}).Data()[0]
	for provider, node := range map[labtest.Provider]*lab.Node{
		labtest.ElastiCacheServerless: shards,
		labtest.ElastiCache:           server,
		labtest.MemoryDB:              shards,
		labtest.Memorystore:           server,
		labtest.RedisCloud:            shards,
		labtest.Upstash:               server,
		labtest.Aiven:                 server,
	} {
		t.Run(provider.String(), func(t *testing.T) {
			t.Parallel()
			serve(t, "--redis", labtest.NewManaged(t, provider, node.Network(), node.Addr()).URL()).mustDecide(t)
		})
	}
}

// Where the addresses of a name lead to.
const (
	master  = "127.0.0.1"
	replica = "127.0.0.2"
	dead    = "127.0.0.3" // its packets get lost
	dead6   = "::1"       // so do these
)

// A name may stand for more than the server that is wanted, and may take its time to be looked up.
func TestNames(t *testing.T) {
	t.Parallel()
	redis := port(kit.Redis(t).Addr())
	labtest.NewServer(t, lab.Config{
		Addr: replica + redis, RedisLines: []string{"bind " + replica, "replicaof " + master + " " + redis[1:]},
	})
	sentinel := port(labtest.NewSentinel(t, lab.Config{Sentinels: 1, Replicas: lab.None}).Node("sentinel-0").Addr())
	node := port(labtest.NewCluster(t, lab.Config{Masters: 1, Replicas: lab.None}).Data()[0].Addr())
	for _, port := range []string{redis, sentinel, node} {
		labtest.NewDead(t, dead+port)
		labtest.NewDead(t, "["+dead6+"]"+port)
	}
	const slow = 400 * time.Millisecond
	for i, tt := range []struct {
		name      string
		addresses []string
		lookup    time.Duration
		redis     string // where HOST is the name
	}{
		{"a dead IPv6 address first", []string{dead6, master}, 0, "redis://HOST" + redis},
		{"a dead server first", []string{dead, master}, 0, "redis://HOST" + redis},
		{"a replica first", []string{replica, master}, 0, "redis://HOST" + redis},
		{"a slow name server", []string{master}, slow, "redis://HOST" + redis},
		{"everything at once", []string{dead6, dead, replica, master}, slow, "redis://HOST" + redis},
		{"a Sentinel", []string{dead6, dead, master}, slow, "sentinel://HOST" + sentinel + "/" + lab.MasterName},
		{"a node of a Cluster", []string{dead6, dead, master}, slow, "cluster://HOST" + node},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			host := fmt.Sprintf("redis-%d.test", i)
			names.Set(host, tt.lookup, tt.addresses...)
			serve(t, "--redis", strings.Replace(tt.redis, "HOST", host, 1)).mustDecide(t)
		})
	}
}

// port is the port of host:port, with the colon.
func port(address string) string { return address[strings.LastIndex(address, ":"):] }

// The provider replaces the server, and the name stands for the new one. The old one lives on.
func TestName_Moves(t *testing.T) {
	t.Parallel()
	before := kit.Redis(t)
	after := labtest.NewServer(t, lab.Config{Addr: replica + port(before.Addr()), RedisLines: []string{"bind " + replica}})
	names.Set("moving.test", 0, master)
	s := serve(t, "--redis", "redis://moving.test"+port(before.Addr()))
	s.mustDecide(t)
	names.Set("moving.test", 0, replica)
	labtest.Eventually(t, "the new server to decide", func() bool {
		s.mustAnswer(t, 20, 1, customer)
		return after.Client().DBSize(t.Context()).Val() > 0
	})
	s.mustDecide(t)
}

// Redis is far away, so that opening a connection takes several times as long.
func TestRedis_IsFarAway(t *testing.T) {
	t.Parallel()
	server := kit.Redis(t)
	far := labtest.NewProxy(t, server.Network(), server.Addr())
	far.Delay(150 * time.Millisecond)
	s := serve(t, "--redis", "redis://"+far.Addr())
	s.await(t, `"enforced": "yes"`, "/state")
	s.mustAnswer(t, 10, 1, customer, address) // The proxy delays one answer after the other.
}

// A proxy between the service and Redis closes every connection, and accepts new ones. The service notices that by itself,
// not with its next requests or checks, of which each connection has one a second.
func TestProxy_ClosesIdleConnections(t *testing.T) {
	t.Parallel()
	server := kit.Redis(t)
	// A busy machine delays some of the attempts, while a service that waits for its checks is slow in all of them. Each
	// attempt has a new service, because one that keeps losing its connections backs off.
	labtest.Eventually(t, "half of the connections to be replaced within 250ms", func() bool {
		proxy := labtest.NewProxy(t, server.Network(), server.Addr())
		var mu sync.Mutex
		var dialed []time.Time
		dials := func() []time.Time { mu.Lock(); defer mu.Unlock(); return slices.Clone(dialed) }
		front := labtest.NewBalancer(t, func() string {
			mu.Lock()
			defer mu.Unlock()
			dialed = append(dialed, time.Now())
			return proxy.Addr()
		})
		s := serve(t, "--redis", "redis://"+front, "--redis-connections", "9")
		s.await(t, `"connections_ready": 9`, "/state")
		opened, closed := len(dials()), time.Now()
		proxy.Cut()
		labtest.Eventually(t, "new connections", func() bool { return len(dials()) >= opened+9 })
		took := dials()[opened+4].Sub(closed)
		t.Logf("half of the connections were replaced after %v", took)
		s.mustDecide(t)
		kit.Check(t, s.Stop())
		return took <= 250*time.Millisecond
	})
}
