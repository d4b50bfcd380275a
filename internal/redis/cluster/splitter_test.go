package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// front is a running Splitter. Like settled, it waits for refunds before it asks.
type front struct {
	*Splitter
	t     *testing.T
	times *atomic.Int64 // that the server was reported to be sharded
}

func (f front) Submit(c *failure.Call) {
	labtest.Eventually(f.t, "refunds arrive", func() bool { return f.slots.refunding.Load() == 0 })
	f.Splitter.Submit(c)
}

// inFront runs a Splitter in front of a server.
func inFront(t *testing.T, server *labtest.Server) front {
	t.Helper()
	cfg := patient("unused:1")
	breaker, err := failure.NewBreaker(cfg.Breaker)
	if err != nil {
		t.Fatal(err)
	}
	store := redisstore.New(redisstore.Standalone{Address: server.Addr()}, breaker, cfg.Store)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { breaker.Run(ctx) })
	running.Go(func() { store.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	labtest.Eventually(t, "the server is connected", func() bool { return store.Stats().Connected > 0 })
	times := &atomic.Int64{}
	return front{NewSplitter(store, func() { times.Add(1) }), t, times}
}

// TestSplitter_ConformsWithAShardedServer runs the suite that every store passes on a server that wants the keys of a
// script in one slot.
func TestSplitter_ConformsWithAShardedServer(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{RedisLines: []string{"cluster-enabled yes"}})
	if err := server.Client().Do(t.Context(), "cluster", "addslotsrange", 0, Slots-1).Err(); err != nil {
		t.Fatal(err)
	}
	f := inFront(t, server)
	storetest.Run(t, func(*testing.T) failure.Store { return f })
	if got := f.times.Load(); got != 1 || f.slots.counts.crossSlot.Load() == 0 {
		t.Errorf("reported %d times, %d calls in several slots", got, f.slots.counts.crossSlot.Load())
	}
}

// TestSplitter_LeavesOtherServersAlone: a call with several buckets stays one atomic step.
func TestSplitter_LeavesOtherServersAlone(t *testing.T) {
	t.Parallel()
	f := inFront(t, labtest.NewServer(t, lab.Config{}))
	call := failure.NewCall([]limit.Charge{one("a"), one("b")}, time.Now().Add(labtest.Timeout))
	f.Submit(call)
	<-call.Done()
	if call.Cause() != failure.CauseNone || f.times.Load() != 0 || f.slots.counts.crossSlot.Load() != 0 {
		t.Errorf("the call ended with %v, reported %d times", call.Cause(), f.times.Load())
	}
}
