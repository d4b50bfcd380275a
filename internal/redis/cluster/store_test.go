package cluster

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// TestStore_Conforms runs the suite that every store passes.
func TestStore_Conforms(t *testing.T) {
	set := sharedCluster(t)
	r := run(t, patient(addresses(set)...)).serving()
	t.Run("in one slot", func(t *testing.T) {
		storetest.Run(t, func(*testing.T) failure.Store { return tagged{r} })
		if got := r.Stats().CrossSlot; got > 0 {
			t.Errorf("%d calls were in several slots", got)
		}
	})
	t.Run("across slots", func(t *testing.T) {
		storetest.Run(t, func(*testing.T) failure.Store { return settled{r} })
		if got := r.Stats(); got.CrossSlot == 0 || got.Refunds.Done == 0 || got.Refunds.Lost > 0 {
			t.Errorf("%d calls in several slots, refunds %+v", got.CrossSlot, got.Refunds)
		}
	})
}

// tagged has all keys in one slot: everything about several buckets is as atomic as in one server.
type tagged struct{ failure.Store }

func (s tagged) Submit(c *failure.Call) {
	for i, charge := range c.Charges {
		if !strings.HasPrefix(charge.Key, "{suite}") {
			c.Charges[i].Key = "{suite}" + charge.Key
		}
	}
	s.Store.Submit(c)
}

// settled waits until nothing is being given back before it asks: a request that is denied has its answer a moment
// before its refunds arrive, and that is all the suite has to forgive.
type settled struct{ *rig }

func (s settled) Submit(c *failure.Call) {
	labtest.Eventually(s.t, "refunds arrive", func() bool { return s.Stats().Refunds.InFlight == 0 })
	s.rig.Submit(c)
}

// followed has a slot be on its way, and moved, and checks that requests go there.
func followed(t *testing.T, set *lab.Cluster, r *rig) {
	t.Helper()
	const slot = 100
	from, to := nodeOf(t, set, slot), set.Data()[1]
	bucket := charge(tag(slot), yearly(10), 1)
	r.take(bucket)
	m, err := set.BeginMigration(t.Context(), slot, from, to)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.MoveKeys(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	r.take(bucket)
	if err := m.Finish(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := r.take(bucket)[0].Remaining; got != 7 {
		t.Errorf("%d tokens are left of 10 after three requests", got)
	}
	if got := r.Stats(); got.Redirects.Ask != 1 || got.Redirects.Moved != 1 || len(got.Shards) != 3 {
		t.Errorf("redirects %+v, %d shards", got.Redirects, len(got.Shards))
	}
}

// TestStore_AsTheServiceMay talks TLS, with the account that deploy/redis gives the service, and no other.
func TestStore_AsTheServiceMay(t *testing.T) {
	certs := labtest.NewCertificates(t)
	set := labtest.NewCluster(t, lab.Config{
		Replicas: lab.None, Secrets: lab.NewSecrets(),
		TLS: &lab.Certificates{
			CAFile: certs.CAFile, ServerCertFile: certs.ServerCertFile, ServerKeyFile: certs.ServerKeyFile,
			ClientCertFile: certs.ClientCertFile, ClientKeyFile: certs.ClientKeyFile,
		},
	})
	steady(t, set)
	cfg := patient(addresses(set)...)
	cfg.poll = time.Hour
	cfg.Access = redisconn.Access{
		Username: set.ServiceLogin().Username, Password: redisconn.Secret(set.ServiceLogin().Password), TLS: true,
		CAFile: certs.CAFile, CertFile: certs.ClientCertFile, KeyFile: certs.ClientKeyFile,
	}
	r := run(t, cfg).serving()
	followed(t, set, r)
	for _, s := range r.Stats().Shards {
		if got := s.Store.LastError; got.Cause != failure.CauseNone {
			t.Errorf("%s: %+v", s.Address, got)
		}
	}
	if got := len(r.Stats().Shards); got != 3 {
		t.Errorf("%d shards, want 3", got)
	}
}

// TestStore_CallsNodesByName uses the names that nodes announce, if that is what the operator prefers.
func TestStore_CallsNodesByName(t *testing.T) {
	t.Parallel()
	set := labtest.NewCluster(t, lab.Config{
		Replicas:   lab.None,
		RedisLines: []string{"cluster-announce-hostname localhost", "cluster-preferred-endpoint-type hostname"},
	})
	steady(t, set)
	cfg := patient(addresses(set)...)
	cfg.poll = time.Hour
	r := run(t, cfg).serving()
	for _, s := range r.Stats().Shards {
		if !strings.HasPrefix(s.Address, "localhost:") {
			t.Errorf("a shard at %s", s.Address)
		}
	}
	followed(t, set, r)
}

// numbered admits, and says of each bucket that as much remains as its key ends with.
func numbered(keys []string) string {
	var all strings.Builder
	for _, key := range keys {
		var n int64
		_, _ = fmt.Sscanf(key[strings.LastIndexByte(key, ':')+1:], "%d", &n)
		_, rest, _ := strings.Cut(labtest.Decided(1, n, 1000), "\r\n")
		all.WriteString(strings.TrimSuffix(rest, "\r\n"))
	}
	return bulk(all.String())
}

// TestStore_UnderAGuard has the nodes do everything they can do to requests whose callers are impatient, and use their
// calls again and again. Each call gets its own answer.
func TestStore_UnderAGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers, each = 16, 150
		f := startFakes(t, 3)
		cfg := f.config()
		cfg.Breaker.Failures, cfg.Store.Timing.CheckInterval = 1<<30, time.Hour
		r := run(t, cfg).serving()
		for node := range f.nodes {
			random := rand.New(rand.NewPCG(uint64(node), 19)) // the fakes answer one at a time
			f.answer(node, func(keys []string) string {
				switch random.IntN(12) {
				case 0:
					return "-OOM command not allowed\r\n"
				case 1:
					return "-TRYAGAIN later\r\n"
				case 2:
					return "-MOVED 1 " + f.nodes[random.IntN(3)].Addr() + "\r\n"
				case 3:
					return "-ASK 1 " + f.nodes[random.IntN(3)].Addr() + "\r\n"
				case 4:
					return "-CLUSTERDOWN it is\r\n"
				default:
					return numbered(keys)
				}
			})
		}
		f.nodes[2].Delay(8 * time.Millisecond)
		guard, err := failure.NewGuard(r, nil, emergency.New(), failure.GuardConfig{})
		if err != nil {
			t.Fatal(err)
		}
		var settling sync.WaitGroup
		settling.Go(func() { guard.Run(t.Context()) })
		t.Cleanup(settling.Wait)
		var admitted, failed atomic.Int64
		var calling sync.WaitGroup
		for caller := range callers {
			calling.Go(func() {
				random := rand.New(rand.NewPCG(uint64(caller), 20))
				for range each {
					var charges []limit.Charge
					for range 1 + random.IntN(3) {
						charges = append(charges, one(fmt.Sprintf("{%d}:%d", random.IntN(9), 100+random.IntN(1e6))))
					}
					d, results := storetest.Execute(t.Context(), guard, charges...)
					if d.Reason != failure.Allowed {
						failed.Add(1)
						continue
					}
					admitted.Add(1)
					for i, c := range charges {
						if want := fmt.Sprintf(":%d", results[i].Remaining); !strings.HasSuffix(c.Key, want) {
							t.Errorf("of %s it is said that %d remain", c.Key, results[i].Remaining)
						}
					}
				}
			})
		}
		calling.Wait()
		t.Logf("%d admitted, %d failed; %+v", admitted.Load(), failed.Load(), r.Stats().Redirects)
		if admitted.Load() < callers || failed.Load() < callers {
			t.Errorf("%d admitted, %d failed: this tests little", admitted.Load(), failed.Load())
		}
		labtest.Eventually(t, "every call has ended", func() bool {
			s := r.Stats()
			return s.Store.Queued+s.Store.InFlight+s.Refunds.InFlight == 0
		})
	})
}

// TestSlot_AgreesWithRedis asks a real server, most of all about keys whose hash tag is odd.
func TestSlot_AgreesWithRedis(t *testing.T) {
	server := sharedCluster(t).Data()[0]
	keys := []string{
		"", "{", "}", "{}", "{}a", "a{}b", "a{b}c", "a{b{c}d}e", "{{a}}", "a{b}{c}", "}a{b}", "a{b", "a}b{c", "\x00\xff{\xfe}",
		"rl:v1:{0123456789abcdef}:endpoint:1",
	}
	random := rand.New(rand.NewPCG(1, 18))
	for range 2000 {
		key := make([]byte, random.IntN(40))
		for i := range key {
			key[i] = "{}ab"[random.IntN(4)]
			if random.IntN(3) == 0 {
				key[i] = byte(random.IntN(256))
			}
		}
		keys = append(keys, string(key))
	}
	pipe := server.Client().Pipeline()
	var want []*redis.IntCmd
	for _, key := range keys {
		want = append(want, pipe.ClusterKeySlot(t.Context(), key))
	}
	if _, err := pipe.Exec(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i, key := range keys {
		if got := Slot(key); int64(got) != want[i].Val() {
			t.Errorf("Slot(%q) = %d, want %d", key, got, want[i].Val())
		}
	}
}

func TestSlot_KnownValues(t *testing.T) {
	// An example from the documentation of Redis Cluster: CRC-16 of "123456789" is 0x31C3.
	if got := Slot("123456789"); got != 0x31c3 {
		t.Errorf("Slot = %#x, want 0x31c3", got)
	}
}

func BenchmarkSlot(b *testing.B) {
	key := fmt.Sprintf("rl:v1:{%032x}:mesh.endpoint:1", 1)
	for b.Loop() {
		Slot(key)
	}
}

// What a decision takes by how many slots its two buckets are in, when many are asked for at once.
func BenchmarkStore_Submit(b *testing.B) {
	set := sharedCluster(b)
	for _, slots := range []int{1, 2} {
		b.Run(fmt.Sprintf("slots=%d", slots), func(b *testing.B) {
			r := run(b, patient(addresses(set)...)).serving()
			b.SetParallelism(64)
			b.RunParallel(func(pb *testing.PB) {
				for n := 0; pb.Next(); n++ {
					charges := make([]limit.Charge, 2)
					for i := range charges {
						key := fmt.Sprintf("{%d}:%d", n%1000, i)
						if slots > 1 {
							key = fmt.Sprintf("{%d:%d}", n%1000, i)
						}
						charges[i] = charge(key, yearly(limit.MaxTokens), 1)
					}
					c := failure.NewCall(charges, time.Now().Add(labtest.Timeout))
					r.Submit(c)
					if <-c.Done(); c.Cause() != failure.CauseNone {
						b.Errorf("a call failed of %v", c.Cause())
						return
					}
				}
			})
		})
	}
}
