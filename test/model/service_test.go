package model

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	product "github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/pkg/rls"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// setup says where the service keeps its buckets.
type setup struct {
	redis *clockedRedis // nil for the embedded store
	cache bool
	down  bool
	// With faults, there are three replicas, and they make up for what the store has missed.
	faults *faults
	// beforeStart is called ahead of each call that starts a request, unless it is nil.
	beforeStart func(context.Context, *service, call)
}

func eachStore(t *testing.T, test func(*testing.T, setup)) {
	t.Run("embedded", func(t *testing.T) { test(t, setup{}) })
	t.Run("redis", func(t *testing.T) { test(t, setup{redis: newClockedRedis(t)}) })
	t.Run("cache", func(t *testing.T) { test(t, setup{redis: newClockedRedis(t), cache: true}) })
}

// service is several replicas with the same policies and buckets.
type service struct {
	replicas []*rls.Server
	policies *product.Set
}

func (s *service) Current() *product.Set { return s.policies }

// teamFile stands between the platform's file and that of the team s.
const teamFile = "\n--- # s/team.yaml\n"

func parse(text string) (*product.Set, error) {
	platform, team, hasTeam := strings.Cut(text, teamFile)
	if !hasTeam {
		return product.Parse("model.yaml", []byte(text))
	}
	dir := must(os.MkdirTemp("", "model-"))
	defer os.RemoveAll(dir)
	if err := os.CopyFS(dir, fstest.MapFS{"s/team.yaml": {Data: []byte(team)}}); err != nil {
		panic(err)
	}
	return product.Parse(filepath.Join(dir, "model.yaml"), []byte(platform))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// serve calls use in a synctest bubble, with a service that has no buckets yet.
func (s setup) serve(t *testing.T, use func(context.Context, *service)) {
	if s.redis != nil {
		must(s.redis.client.FlushAll(t.Context()).Result())
	}
	synctest.Test(t, func(t *testing.T) {
		var stores sync.WaitGroup
		t.Cleanup(stores.Wait)
		svc := &service{replicas: make([]*rls.Server, 2)}
		if s.faults != nil {
			svc.replicas = make([]*rls.Server, 3)
		}
		var store failure.Store = must(memstore.New(memstore.Config{}))
		for i := range svc.replicas {
			if s.down {
				store = downStore{}
			} else if s.redis != nil {
				const rarely = 10_000 * day // Histories skip months, which would be millions of health checks.
				own := redisstore.New(s.redis, must(failure.NewBreaker(failure.BreakerConfig{})), redisstore.Config{
					Connections: 1, NoCache: !s.cache,
					Timing: redisstore.Timing{CheckInterval: rarely, LookupInterval: rarely, ProofInterval: rarely},
				})
				stores.Go(func() { own.Run(t.Context()) })
				store = own
			}
			guard := must(failure.NewGuard(s.faults.before(store), nil, emergency.New(), failure.GuardConfig{}))
			if s.beforeStart != nil { // While a request waits for a slot, a window could end that the look-up has still seen.
				guard.UseSleep(func(time.Duration) {})
			}
			if s.faults != nil {
				stores.Go(func() { guard.Run(t.Context()) })
			}
			svc.replicas[i] = must(rls.New(svc, guard, rls.Config{}))
		}
		time.Sleep(time.Second) // The stores connect meanwhile.
		use(t.Context(), svc)
	})
}

type downStore struct{}

func (downStore) Submit(c *failure.Call) { c.Fail(failure.CauseReset) }

// health is how a store answers.
type health string

const (
	healthy health = "healthy"
	down    health = "down"
	slow    health = "slow" // It decides each call, after the timeout.
)

// faults changes the health of the store for all replicas.
type faults struct{ health atomic.Value }

// before returns a store that has the faults, if there are any.
func (f *faults) before(store failure.Store) failure.Store {
	if f == nil {
		return store
	}
	return faultyStore{f, store}
}

type faultyStore struct {
	*faults
	store failure.Store
}

func (s faultyStore) Submit(c *failure.Call) {
	switch s.health.Load() {
	case down:
		c.Fail(failure.CauseNotConnected)
	case slow:
		time.AfterFunc(2*failure.DefaultBudget, func() {
			s.store.Submit(failure.NewPart(c.Charges, time.Now().Add(time.Second), func(part *failure.Call) {
				if copy(c.Results, part.Results); part.Cause() != failure.CauseNone {
					c.Fail(part.Cause())
					return
				}
				c.Finish()
			}))
		})
	default:
		s.store.Submit(c)
	}
}

// clockAndTTL is put before the script. Like storetest.ClockInArgument it takes the time from the last argument, but
// keys also expire by that time.
const clockAndTTL = `
local real, clock = redis, tonumber(table.remove(ARGV))
local function clocked(command, key, value, px, ttl)
  if command == 'TIME' then return {math.floor(clock / 1000000), clock % 1000000} end
  if command == 'SET' and px == 'PX' and tonumber(ttl) > 0 then
    return real.call('HSET', key, 'value', value, 'expires', ('%.0f'):format(clock + ttl * 1000))
  end
  local stored = real.call('HMGET', key, 'value', 'expires')
  if command == 'SET' and px == 'KEEPTTL' then
    assert(clock < tonumber(stored[2]), 'the key would never expire')
    return real.call('HSET', key, 'value', value)
  end
  if command == 'PTTL' then return stored[1] and math.floor((stored[2] - clock) / 1000) or -2 end
  assert(command == 'GET', command)
  return stored[1] and clock < tonumber(stored[2]) and stored[1]
end
local redis = {call = clocked, pcall = clocked}
`

// clockedRedis is a real Redis that runs the script at the time of the caller's bubble.
type clockedRedis struct {
	address string
	client  *redis.Client
	sha     string
}

func newClockedRedis(t *testing.T) *clockedRedis {
	server := labtest.NewServer(t, lab.Config{Unix: true})
	client := server.Client()
	return &clockedRedis{server.Addr(), client, must(client.ScriptLoad(t.Context(), clockAndTTL+scripts.Decide()).Result())}
}

func (r *clockedRedis) Resolve(context.Context) (redisconn.Target, error) {
	return redisconn.Target{Address: r.address, Dialer: r}, nil
}

func (r *clockedRedis) DialContext(_ context.Context, network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	return &clockedConn{Conn: conn, sha: r.sha}, err
}

// clockedConn adds the time to each EVALSHA. A bubble's clock stops while a goroutine waits for a socket, so round
// trips take no time.
type clockedConn struct {
	net.Conn
	sha string
}

func (*clockedConn) SetDeadline(time.Time) error      { return nil }
func (*clockedConn) SetReadDeadline(time.Time) error  { return nil }
func (*clockedConn) SetWriteDeadline(time.Time) error { return nil }

// Write relies on the store writing each EVALSHA alone and in one piece, as it does for small batches.
func (c *clockedConn) Write(command []byte) (int, error) {
	count, rest, ok := bytes.Cut(command, []byte("\r\n$7\r\nevalsha\r\n$40\r\n"))
	if !ok {
		return c.Conn.Write(command)
	}
	now := strconv.FormatInt(time.Now().UnixMicro(), 10)
	_, err := fmt.Fprintf(c.Conn, "*%d\r\n$7\r\nevalsha\r\n$40\r\n%s%s$%d\r\n%s\r\n",
		must(strconv.Atoi(string(count[1:])))+1, c.sha, rest[len(c.sha):], len(now), now)
	return len(command), err
}
