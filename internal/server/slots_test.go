package server

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

var slotSeed = flag.Uint64("slot-seed", 1, "seed of the histories in TestSlots_AreFreeAfterAFailover")

// A request needs a slot of its tenant, a slot of its backend and a token of its user. In a Cluster these are mostly on
// different masters. No slot expires during a test.
const slotPolicies = `{domain: shop, policies: [
  {endpoint_id: tenant, descriptor: [{key: tenant}], running: {limit: 2, for_at_most: 1h}, fail_mode: fail_closed},
  {endpoint_id: backend, descriptor: [{key: backend}], running: {limit: 3, for_at_most: 1h}, fail_mode: fail_open},
  {endpoint_id: user, descriptor: [{key: user}], sliding_window: {limit: 2, window: 1h}, fail_mode: fail_closed}]}`

const tenants, backends = 12, 8

// failover is a Redis deployment whose master is going to be replaced.
type failover struct {
	url string
	// fallBehind lets the next master have all writes so far, and none that follow.
	fallBehind func()
	// replaceMaster returns when the next master has taken over.
	replaceMaster func()
}

// Two service replicas play a history of allowed, denied and ended requests while the master changes. When all
// requests have ended, no slot may be taken.
func TestSlots_AreFreeAfterAFailover(t *testing.T) {
	for name, deploy := range map[string]func(*testing.T) failover{
		"SENTINEL FAILOVER":              func(t *testing.T) failover { return sentinelFailover(t, askSentinel) },
		"a Sentinel's master crashes":    func(t *testing.T) failover { return sentinelFailover(t, killMaster) },
		"CLUSTER FAILOVER TAKEOVER":      func(t *testing.T) failover { return clusterFailover(t, takeOver) },
		"a Cluster's master crashes":     func(t *testing.T) failover { return clusterFailover(t, killNode) },
		"a load balancer changes master": balancerFailover,
		"a restart from an older file":   restartFromFile,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			redis := deploy(t)
			replicas := []string{startReplica(t, redis.url), startReplica(t, redis.url)}
			var players []*player
			for i := range uint64(3) {
				players = append(players, &player{t: t, replicas: replicas, random: rand.New(rand.NewPCG(*slotSeed, i))})
			}
			together := func(play func(*player)) {
				var playing sync.WaitGroup
				for _, p := range players {
					playing.Go(func() { play(p) })
				}
				playing.Wait()
			}

			together((*player).warmUp)
			redis.fallBehind()
			together((*player).endAll) // Only the old master learns of these releases.

			ctx, stop := context.WithCancel(t.Context())
			var background sync.WaitGroup
			defer background.Wait()
			defer stop()
			background.Go(func() { together(func(p *player) { p.playUntil(ctx) }) })
			redis.replaceMaster()
			stop()
			background.Wait()
			together((*player).warmUp)
			together((*player).endAll)

			for _, replica := range replicas {
				awaitFreeSlots(t, replica)
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cutReplication waits until the replica has all writes so far, and then keeps further ones from it.
func cutReplication(t *testing.T, network *lab.Network, master, replica *lab.Node) {
	t.Helper()
	offset := func(n *lab.Node) (offset int64) {
		_, _ = fmt.Sscan(n.Client().InfoMap(t.Context(), "replication").Item("Replication", "master_repl_offset"), &offset)
		return offset
	}
	var written int64
	labtest.Eventually(t, "the master tells its offset", func() bool { written = offset(master); return written > 0 })
	labtest.Eventually(t, "the replica has caught up", func() bool { return offset(replica) >= written })
	must(t, network.Partition([]string{master.Name()}, []string{replica.Name()}))
}

func sentinelFailover(t *testing.T, begin func(*testing.T, *lab.Sentinel)) failover {
	set := labtest.NewSentinel(t, lab.Config{Replicas: 1, Sentinels: 1, Proxied: true, FailoverTimeout: 3 * time.Second})
	master, replica := set.Data()[0], set.Data()[1]
	return failover{
		url:        set.URL(),
		fallBehind: func() { cutReplication(t, set.Network(), master, replica) },
		replaceMaster: func() {
			begin(t, set)
			labtest.Eventually(t, "the replica is promoted", func() bool {
				now, _ := set.Master(t.Context())
				return now == replica
			})
		},
	}
}

func askSentinel(t *testing.T, set *lab.Sentinel) {
	labtest.Eventually(t, "the Sentinel begins a failover", func() bool {
		return set.Sentinels()[0].Client().Do(t.Context(), "sentinel", "failover", lab.MasterName).Err() == nil
	})
}

func killMaster(t *testing.T, set *lab.Sentinel) { must(t, set.Data()[0].Kill()) }

func clusterFailover(t *testing.T, begin func(t *testing.T, master, replica *lab.Node)) failover {
	// The replica may be promoted however long it has not heard from its master.
	set := labtest.NewCluster(t, lab.Config{Proxied: true, RedisLines: []string{"cluster-replica-validity-factor 0"}})
	var master, replica *lab.Node
	return failover{
		url: set.URL(),
		fallBehind: func() {
			labtest.Eventually(t, "a master and its replica are known", func() bool {
				if master, _ = labtest.SlotOwner(t.Context(), set, 0); master == nil {
					return false
				}
				replicas, _ := set.Replicas(t.Context(), master)
				if len(replicas) > 0 {
					replica = replicas[0]
				}
				return replica != nil
			})
			cutReplication(t, set.Network(), master, replica)
		},
		replaceMaster: func() {
			begin(t, master, replica)
			labtest.Eventually(t, "the replica is promoted", func() bool {
				now, _ := labtest.SlotOwner(t.Context(), set, 0)
				return now == replica
			})
		},
	}
}

func takeOver(t *testing.T, _, replica *lab.Node) {
	must(t, replica.Client().WithTimeout(labtest.Timeout).Do(t.Context(), "cluster", "failover", "takeover").Err())
}

func killNode(t *testing.T, master, _ *lab.Node) { must(t, master.Kill()) }

// balancerFailover has one address for both masters. The old one is demoted, and its connections stay open.
func balancerFailover(t *testing.T) failover {
	old, next := labtest.NewServer(t, lab.Config{}), labtest.NewServer(t, lab.Config{})
	var current atomic.Pointer[labtest.Server]
	current.Store(old)
	balancer := labtest.NewBalancer(t, func() string { return current.Load().Addr() })
	return failover{
		url: "redis://" + balancer,
		fallBehind: func() {
			client := old.Client()
			keys, err := client.Keys(t.Context(), "*").Result()
			must(t, err)
			host, port, _ := net.SplitHostPort(next.Addr())
			migrate := []any{"migrate", host, port, "", 0, labtest.Timeout.Milliseconds(), "copy", "keys"}
			for _, key := range keys {
				migrate = append(migrate, key)
			}
			must(t, client.Do(t.Context(), migrate...).Err())
		},
		replaceMaster: func() {
			current.Store(next)
			host, port, _ := net.SplitHostPort(next.Addr())
			must(t, old.Client().Do(t.Context(), "replicaof", host, port).Err())
		},
	}
}

func restartFromFile(t *testing.T) failover {
	server := labtest.NewServer(t, lab.Config{})
	return failover{
		url:           server.URL(),
		fallBehind:    func() { must(t, server.Client().Save(t.Context()).Err()) },
		replaceMaster: server.Restart,
	}
}

// startReplica runs a service replica until the test ends, and returns the address of its HTTP API.
func startReplica(t *testing.T, redisURL string) string {
	t.Helper()
	policies := filepath.Join(t.TempDir(), "shop.yaml")
	must(t, os.WriteFile(policies, []byte(slotPolicies), 0o600))
	url, err := redisconn.ParseURL(redisURL)
	must(t, err)
	api, err := lab.FreeAddresses(1)
	must(t, err)
	s, err := New(Config{
		Policies: policies, GRPC: "127.0.0.1:0", Admin: "127.0.0.1:0", HTTP: api[0],
		Store: StoreConfig{Redis: Deployment{URL: url}, Budget: kit.RedisTimeout},
	})
	must(t, err)
	var running sync.WaitGroup
	running.Go(func() {
		if err := s.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	labtest.Eventually(t, "the replica is ready", s.ready.Load)
	return api[0]
}

// apiRequest is the body of each operation of the HTTP API.
type apiRequest struct {
	Domain      string          `json:"domain"`
	Descriptors []apiDescriptor `json:"descriptors"`
	SlotID      int64           `json:"slot_id,omitempty"`
}

type apiDescriptor struct {
	Entries []map[string]string `json:"entries"`
}

func descriptor(key string, value int) apiDescriptor {
	return apiDescriptor{[]map[string]string{{"key": key, "value": fmt.Sprint(value)}}}
}

// apiClient keeps no idle connection, which would delay the shutdown of a replica.
var apiClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// post calls an operation, decodes the body of a 200 into answer, and returns the status.
func post(t *testing.T, replica, operation string, request apiRequest, answer any) int {
	body, _ := json.Marshal(request)
	response, err := apiClient.Post("http://"+replica+"/v1/"+operation, "application/json", bytes.NewReader(body))
	if err != nil {
		t.Error(err)
		return 0
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusOK {
		if err := json.NewDecoder(response.Body).Decode(answer); err != nil {
			t.Error(err)
		}
	}
	return response.StatusCode
}

// player begins and ends requests, each at a random replica.
type player struct {
	t        *testing.T
	replicas []string
	random   *rand.Rand

	running         []apiRequest
	allowed, denied int
}

func (p *player) post(operation string, request apiRequest, answer any) int {
	return post(p.t, p.replicas[p.random.IntN(len(p.replicas))], operation, request, answer)
}

func (p *player) step() {
	const mostRunning = 6
	if n := p.random.IntN(2 * mostRunning); n < len(p.running) || len(p.running) == mostRunning {
		p.end(n % len(p.running))
	} else {
		p.begin()
	}
}

func (p *player) begin() {
	user := p.random.Int()
	if p.random.IntN(3) == 0 {
		user %= 3 // These soon run out of tokens.
	}
	request := apiRequest{Domain: "shop", Descriptors: []apiDescriptor{
		descriptor("tenant", p.random.IntN(tenants)), descriptor("backend", p.random.IntN(backends)), descriptor("user", user),
	}}
	var answer struct {
		SlotID int64 `json:"slot_id"`
	}
	switch status := p.post("check", request, &answer); status {
	case http.StatusOK:
		request.SlotID = answer.SlotID
		p.running = append(p.running, request)
		p.allowed++
	case http.StatusTooManyRequests:
		p.denied++
	case http.StatusServiceUnavailable:
	default:
		p.t.Errorf("a check got %d", status)
	}
}

func (p *player) end(i int) {
	if status := p.post("release", p.running[i], nil); status != http.StatusNoContent && status != http.StatusAccepted {
		p.t.Errorf("a release got %d", status)
	}
	p.running = slices.Delete(p.running, i, i+1)
}

func (p *player) endAll() {
	for len(p.running) > 0 {
		p.end(0)
	}
}

// warmUp plays until some requests were allowed, some were denied, and some are running.
func (p *player) warmUp() {
	ctx, cancel := context.WithTimeout(p.t.Context(), labtest.Timeout)
	defer cancel()
	p.allowed, p.denied = 0, 0
	p.playWhile(func() bool { return ctx.Err() == nil && (p.allowed < 10 || p.denied < 10 || len(p.running) < 3) })
	if ctx.Err() != nil {
		p.t.Errorf("%d requests were allowed, %d were denied and %d are running", p.allowed, p.denied, len(p.running))
	}
}

func (p *player) playUntil(ctx context.Context) { p.playWhile(func() bool { return ctx.Err() == nil }) }

// playWhile plays slowly enough that a long outage fills no queue of releases.
func (p *player) playWhile(condition func() bool) {
	for pace := time.Tick(10 * time.Millisecond); condition() && !p.t.Failed(); <-pace {
		p.step()
	}
}

// awaitFreeSlots waits until the replica finds no slot taken.
func awaitFreeSlots(t *testing.T, replica string) {
	t.Helper()
	all := apiRequest{Domain: "shop"}
	for i := range tenants {
		all.Descriptors = append(all.Descriptors, descriptor("tenant", i))
	}
	for i := range backends {
		all.Descriptors = append(all.Descriptors, descriptor("backend", i))
	}
	var taken []string
	defer func() {
		if t.Failed() {
			t.Logf("seed %d, taken: %v", *slotSeed, taken)
		}
	}()
	labtest.Eventually(t, "all slots are free", func() bool {
		var usage struct {
			Descriptors []struct {
				Policies []struct {
					Limits []struct{ Limit, Remaining int }
				}
			}
		}
		if post(t, replica, "usage", all, &usage) != http.StatusOK {
			return false
		}
		taken = nil
		for i, d := range all.Descriptors {
			if l := usage.Descriptors[i].Policies[0].Limits[0]; l.Remaining != l.Limit {
				taken = append(taken, fmt.Sprintf("%d of %s %s", l.Limit-l.Remaining, d.Entries[0]["key"], d.Entries[0]["value"]))
			}
		}
		return taken == nil
	})
}
