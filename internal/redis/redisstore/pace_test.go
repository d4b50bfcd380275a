package redisstore_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// askSlowly asks through a guard whose budget has been spent by the time the worker goes on: the first call holds the
// worker up until then. It returns the cause of the second call, which has waited in the queue.
func askSlowly(t *testing.T, server *memredis.Server, meanwhile func()) failure.Cause {
	t.Helper()
	const storeBudget, guardBudget = 300 * time.Millisecond, 10 * time.Millisecond
	cfg := quick()
	cfg.Connections, cfg.Budget, cfg.NoCache = 1, storeBudget, true
	isHeld, goOn := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() { close(isHeld); <-goOn })
	cfg.Hooks.RoundTrip = func(time.Duration, int, failure.Cause) { hold() }
	r := run(t, inMemory(server), cfg).serving()
	guard, err := failure.NewGuard(r.Store, nil, emergency.New(), failure.GuardConfig{Budget: guardBudget})
	if err != nil {
		t.Fatal(err)
	}
	r.submit(charge("first", 1))
	<-isHeld
	meanwhile()
	time.AfterFunc(3*guardBudget, func() { close(goOn) })
	d, _ := storetest.Execute(t.Context(), guard, charge("second", 1))
	return d.Cause
}

func TestStore_ACallWaitsBeyondTheBudgetForAWorkerThatIsBehind(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		if got := askSlowly(t, server, func() {}); got != failure.CauseNone {
			t.Errorf("the call failed of %v, although Redis answered each round trip", got)
		}
	})
}

func TestStore_AWaitingCallEndsWhenRedisStopsAnswering(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		defer server.Thaw()
		if got := askSlowly(t, server, server.Freeze); got != failure.CauseDeadline {
			t.Errorf("the call ended with %v, want deadline", got)
		}
	})
}

func TestStore_SendsNothingForACallerThatHasGone(t *testing.T) {
	t.Parallel()
	redis := labtest.NewServer(t, lab.Config{})
	r := run(t, at(t, redis.URL()), quick()).serving()
	guard, err := failure.NewGuard(r.Store, nil, emergency.New(), failure.GuardConfig{Budget: labtest.Timeout})
	if err != nil {
		t.Fatal(err)
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	const calls = 20
	for i := range calls {
		storetest.Execute(gone, guard, charge(fmt.Sprint(i), 1))
	}
	labtest.Eventually(t, "all calls to be dropped", func() bool { return r.hooks.count("dropped dropped") == calls })
	if keys := redis.Client().Keys(t.Context(), "*{test}*").Val(); len(keys) > 0 {
		t.Errorf("Redis has charged %v", keys)
	}
}
