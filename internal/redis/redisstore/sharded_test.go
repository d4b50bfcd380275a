package redisstore_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/cluster"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// TestStore_ShardedServer has many calls with buckets in different slots share round trips.
func TestStore_ShardedServer(t *testing.T) {
	t.Parallel()
	for name, prefix := range map[string]string{"plain": "", "prefix": "staging:x:"} {
		t.Run(name, func(t *testing.T) {
			server := labtest.NewServer(t, lab.Config{RedisLines: []string{"cluster-enabled yes"}})
			do(t, server.Client(), "cluster", "addslotsrange", 0, 16383)
			cfg := quick()
			cfg.KeyPrefix = prefix
			r := run(t, at(t, server.URL()), cfg).serving()
			if !r.Sharded() {
				t.Error("it is not known to be sharded")
			}
			var calls []*failure.Call
			for n := range 200 {
				c := failure.NewCall([]limit.Charge{charge(fmt.Sprint("{", n, "}"), 1)}, time.Now().Add(labtest.Timeout))
				c.Charges[0].Key = fmt.Sprint("rl:bucket:", n)
				r.Submit(c) // Nobody has set its slot.
				calls = append(calls, c)
			}
			for _, c := range calls {
				if got := r.cause(c); got != failure.CauseNone {
					t.Fatalf("a call failed of %v: %+v", got, r.Stats().LastError)
				}
			}
		})
	}
}

// TestStore_NodeOfACluster: a node cannot serve a client that takes it for a server of its own, and must not do so for
// some of the buckets.
func TestStore_NodeOfACluster(t *testing.T) {
	t.Parallel()
	for _, own := range [][2]uint16{{0, 8191}, {8192, 16383}, {0, 5460}, {5461, 10922}, {10923, 16383}, {1, 2}} {
		t.Run(fmt.Sprint(own), func(t *testing.T) {
			healthy := labtest.Healthy(func([]string) string { return labtest.Decided(1, 9, 1000) })
			fake := labtest.NewFake(t, func(args []string) string {
				if args[0] != "evalsha" {
					return healthy(args)
				}
				keys, err := strconv.Atoi(args[2])
				if err != nil {
					return "-ERR value is not an integer or out of range\r\n"
				}
				slot := cluster.Slot(args[3])
				for _, key := range args[4 : 3+keys] {
					if cluster.Slot(key) != slot {
						return "-CROSSSLOT Keys in request don't hash to the same slot\r\n"
					}
				}
				if slot < own[0] || slot > own[1] {
					return fmt.Sprintf("-MOVED %d 127.0.0.1:1\r\n", slot)
				}
				return healthy(args)
			})
			run(t, at(t, fake.URL()), quick()).fails(failure.CauseSharded)
		})
	}
}

// TestStore_ServerWithoutRole: several providers have no ROLE, and an account may lack it.
func TestStore_ServerWithoutRole(t *testing.T) {
	t.Parallel()
	without := lab.Config{RedisLines: []string{`rename-command ROLE ""`}}
	t.Run("unknown", func(t *testing.T) {
		run(t, at(t, labtest.NewServer(t, without).URL()), quick()).serving().take(charge("k", 1))
	})
	t.Run("forbidden", func(t *testing.T) {
		server := labtest.NewServer(t, lab.Config{})
		access := user(server, "+evalsha", "+script|load", "+ping", "+time", "+get", "+set")
		run(t, standalone(t, server.URL(), access), quick()).serving().take(charge("k", 1))
	})
	t.Run("replica", func(t *testing.T) {
		server := labtest.NewServer(t, without)
		do(t, server.Client(), "replicaof", "127.0.0.1", 1)
		r := run(t, at(t, server.URL()), quick())
		r.fails(failure.CauseReadOnly)
		do(t, server.Client(), "replicaof", "no", "one")
		r.heals()
	})
}

// TestStore_ServerThatWantsKeys: ElastiCache Serverless refuses scripts without keys.
func TestStore_ServerThatWantsKeys(t *testing.T) {
	t.Parallel()
	healthy := labtest.Healthy(func([]string) string { return labtest.Decided(1, 9, 1000) })
	fake := labtest.NewFake(t, func(args []string) string {
		if args[0] == "evalsha" && args[2] == "0" {
			return "-ERR Lua scripts without any input keys are not supported.\r\n"
		}
		return healthy(args)
	})
	run(t, at(t, fake.URL()), quick()).serving().take(charge("k", 1))
}

// A master answers CLUSTERDOWN for 2 s after each start. If dials failed meanwhile, their back-off would delay recovery.
func TestStore_ConnectsToAClusterThatIsDown(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{RedisLines: []string{"cluster-enabled yes", "cluster-require-full-coverage yes"}})
	do(t, server.Client(), "cluster", "addslotsrange", 1, 16383)
	cfg := quick()
	cfg.Redirect = func(c *failure.Call, r redisstore.Redirection) { c.Fail(r.Cause) }
	r := run(t, at(t, server.URL()), cfg)
	r.fails(failure.CauseClusterDown)
	if r.Stats().Connected == 0 {
		t.Fatalf("no connection is kept: %+v", r.Stats().LastError)
	}
	do(t, server.Client(), "cluster", "addslots", 0)
	r.heals()
}
