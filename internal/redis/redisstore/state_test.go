package redisstore_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

func TestStore_NeverServesFromReplica(t *testing.T) {
	t.Parallel()
	master := labtest.NewServer(t, lab.Config{})
	host, port, _ := strings.Cut(master.Addr(), ":")
	t.Run("at start", func(t *testing.T) {
		replica := labtest.NewServer(t, lab.Config{RedisLines: []string{"replicaof " + host + " " + port}})
		r := run(t, at(t, replica.URL()), quick())
		r.fails(failure.CauseReadOnly)
		do(t, replica.Client(), "replicaof", "no", "one")
		r.heals()
	})
	t.Run("demoted while running, met by a write", func(t *testing.T) {
		server := labtest.NewServer(t, lab.Config{})
		cfg := quick()
		cfg.Timing.CheckInterval = time.Hour
		r := run(t, at(t, server.URL()), cfg).serving()
		r.take(charge("k", 1))
		do(t, server.Client(), "replicaof", host, port)
		if got := r.ask(); got != failure.CauseReadOnly {
			t.Errorf("the first write failed of %v, want readonly", got)
		}
		r.fails(failure.CauseReadOnly)
	})
	t.Run("demoted while running, met by reads only", func(t *testing.T) {
		server := labtest.NewServer(t, lab.Config{})
		r := run(t, at(t, server.URL()), quick()).serving()
		do(t, server.Client(), "replicaof", host, port)
		labtest.Eventually(t, "calls that only read fail too", func() bool {
			return r.cause(r.submit(charge("k", 0))) == failure.CauseReadOnly
		})
	})
}

// TestStore_ServerStates brings a real server into each state that keeps it from deciding, and out of it again.
func TestStore_ServerStates(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lines  []string
		breaks func(t *testing.T, admin *redis.Client)
		heals  func(t *testing.T, admin *redis.Client)
		want   failure.Cause
	}{
		"out of memory": {
			breaks: func(t *testing.T, admin *redis.Client) { do(t, admin, "config", "set", "maxmemory", 1) },
			heals:  func(t *testing.T, admin *redis.Client) { do(t, admin, "config", "set", "maxmemory", 0) },
			want:   failure.CauseOOM,
		},
		"too few replicas": {
			breaks: func(t *testing.T, admin *redis.Client) { do(t, admin, "config", "set", "min-replicas-to-write", 1) },
			heals:  func(t *testing.T, admin *redis.Client) { do(t, admin, "config", "set", "min-replicas-to-write", 0) },
			want:   failure.CauseNoReplicas,
		},
		"writes stopped after a failed snapshot": {
			lines: []string{"save 3600 1", "stop-writes-on-bgsave-error yes"},
			breaks: func(t *testing.T, admin *redis.Client) {
				obstruct(t, admin)
				do(t, admin, "bgsave")
				labtest.Eventually(t, "the snapshot has failed", func() bool {
					return strings.Contains(admin.Info(t.Context(), "persistence").Val(), "rdb_last_bgsave_status:err")
				})
			},
			heals: func(t *testing.T, admin *redis.Client) {
				do(t, admin, "config", "set", "stop-writes-on-bgsave-error", "no")
			},
			want: failure.CauseMisconf,
		},
	} {
		t.Run(name, func(t *testing.T) {
			server := labtest.NewServer(t, lab.Config{RedisLines: c.lines})
			admin := server.Client()
			r := run(t, at(t, server.URL()), quick()).serving()
			r.take(charge("k", 1))
			dials := r.Stats().Connections
			labtest.Eventually(t, "every dial is reported", func() bool { return r.hooks.count("dialed none") == dials })
			c.breaks(t, admin)
			r.fails(c.want)
			c.heals(t, admin)
			r.heals()
			if r.hooks.count("dialed none") != dials {
				t.Error("an error reply cost the connection")
			}
			if r.health.count("answered "+c.want.String()) == 0 {
				t.Errorf("evidence: %v", r.health.all())
			}
		})
	}
}

// A key that holds something else is the trouble of those who ask for it, and no evidence against the store.
func TestStore_ABucketThatIsNoStringFailsOnlyItsOwn(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	admin := server.Client()
	r := run(t, at(t, server.URL()), quick()).serving()
	do(t, admin, "lpush", charge("k", 1).Key, "x")
	r.fails(failure.CauseWrongType)
	r.take(charge("neighbour", 1))
	if n := r.health.count("answered wrong_type"); n != 0 {
		t.Errorf("evidence: %v", r.health.all())
	}
	if last := r.Stats().LastError.Text; !strings.Contains(last, charge("k", 1).Key) {
		t.Errorf("the last error does not name the key: %s", last)
	}
	do(t, admin, "del", charge("k", 1).Key)
	r.heals()
}

// obstruct puts something in the way of a snapshot that not even root can write over.
func obstruct(t *testing.T, admin *redis.Client) {
	t.Helper()
	dir := admin.ConfigGet(t.Context(), "dir").Val()["dir"]
	if err := os.MkdirAll(filepath.Join(dir, "dump.rdb", "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestStore_BusyServer(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{RedisLines: []string{"lua-time-limit 5"}})
	admin := server.Client()
	r := run(t, at(t, server.URL()), quick()).serving()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		endless := redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: -1, MaxRetries: -1})
		defer func() { _ = endless.Close() }()
		endless.Eval(t.Context(), "while true do end", nil)
	}()
	r.fails(failure.CauseBusy)
	labtest.Eventually(t, "the endless script is ended", func() bool {
		return admin.Do(t.Context(), "script", "kill").Err() == nil
	})
	<-ended
	r.heals()
}

// TestStore_AnswersOfAFake puts words into a server's mouth that are hard to get from a real one.
func TestStore_AnswersOfAFake(t *testing.T) {
	for name, c := range map[string]struct {
		answer string
		want   failure.Cause
		keeps  bool // the connection
	}{
		"loading":          {"-LOADING Redis is loading the dataset in memory\r\n", failure.CauseLoading, true},
		"master down":      {"-MASTERDOWN Link with MASTER is down\r\n", failure.CauseMasterDown, false},
		"cluster down":     {"-CLUSTERDOWN The cluster is down\r\n", failure.CauseClusterDown, true},
		"try again":        {"-TRYAGAIN Multiple keys request during rehashing of slot\r\n", failure.CauseTryAgain, true},
		"moved":            {"-MOVED 3999 127.0.0.1:6381\r\n", failure.CauseSharded, true},
		"not logged in":    {"-NOAUTH Authentication required.\r\n", failure.CauseAuth, false},
		"unknown error":    {"-WHATEVER it is\r\n", failure.CauseOther, true},
		"garbage":          {"HTTP/1.1 400 Bad Request\r\n\r\n", failure.CauseProtocol, false},
		"another type":     {"*2\r\n:1\r\n:2\r\n", failure.CauseProtocol, false},
		"too short":        {"$2\r\nhi\r\n", failure.CauseProtocol, false},
		"too long":         {"$30\r\n" + strings.Repeat("\x01", 30) + "\r\n", failure.CauseProtocol, false},
		"impossible value": {labtest.Decided(7, 2, 4), failure.CauseProtocol, false},
		"no reply at all":  {"$-1\r\n", failure.CauseProtocol, true},
		"hangs up":         {labtest.HangUp, failure.CauseReset, false},
		"truncated":        {"$22\r\n\x01", failure.CauseIOTimeout, false},
		"silence":          {"", failure.CauseIOTimeout, false},
	} {
		t.Run(name, func(t *testing.T) {
			onFakeClock(t, func(t *testing.T, fake *memredis.Server) {
				fake.Say(labtest.Healthy(func([]string) string { return c.answer }))
				cfg := quick()
				cfg.Connections, cfg.Timing.CheckInterval = 1, time.Hour
				cfg.Timing.Timeout = 50 * time.Millisecond
				var wait time.Duration
				if c.want == failure.CauseIOTimeout {
					wait = cfg.Timing.Timeout
				}
				r := run(t, inMemory(fake), cfg).serving()
				r.endsAfter(wait, c.want)
				if got := r.health.count("answered " + c.want.String()); got != 1 {
					t.Errorf("evidence: %v", r.health.all())
				}
				fake.Say(admitting)
				r.heals()
				if kept := len(fake.Dials()) == 1; kept != c.keeps {
					t.Errorf("the connection was kept: %v, want %v", kept, c.keeps)
				}
			})
		})
	}
}

func TestStore_HugeRetryAfter(t *testing.T) {
	t.Parallel()
	fake := labtest.NewFake(t, labtest.Healthy(func([]string) string {
		return labtest.Decided(0, 0, 1<<52)
	}))
	r := run(t, at(t, fake.URL()), quick()).serving()
	want := []limit.Result{{RetryAfter: limit.Forever, ResetAfter: limit.Forever}}
	if diff := cmp.Diff(want, r.take(charge("k", 1))); diff != "" {
		t.Errorf("results (-want +got):\n%s", diff)
	}
}
