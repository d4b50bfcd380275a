//go:build !race

package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// TestStore_OneSlotAllocatesNothing follows a call of one slot into the queue of its shard, which is full, so that
// nobody else works meanwhile.
func TestStore_OneSlotAllocatesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		cfg := f.config()
		cfg.Store.Connections, cfg.poll, cfg.Store.Timing.CheckInterval = 1, time.Hour, time.Hour
		cfg.Store.Timing.Timeout = labtest.Timeout
		cfg.Breaker.Failures = 1 << 30 // The call that hangs is meant to.
		r := run(t, cfg).serving()
		release := make(chan struct{})
		defer close(release)
		f.answer(0, held(f, release, admits(2)))
		key := f.key(0, 1)
		r.submit(one(key))
		labtest.Eventually(t, "the connection waits", func() bool { return r.Stats().Store.InFlight == 1 })
		labtest.Eventually(t, "the queue is full", func() bool {
			before := r.Stats().Store.Queued
			for range 500 { // Eventually pauses between its looks, and the queue has room for thousands.
				r.submit(one(key))
			}
			return r.Stats().Store.Queued == before
		})
		ended := failure.CauseNone
		call := failure.NewPart([]limit.Charge{one(key), one(key + "2")}, time.Now().Add(labtest.Timeout), func(c *failure.Call) {
			ended = c.Cause()
		})
		if n := testing.AllocsPerRun(2000, func() { r.Submit(call) }); n != 0 {
			t.Errorf("%v allocations, want 0", n)
		}
		if ended != failure.CauseQueueFull {
			t.Errorf("the call ended with %v", ended)
		}
	})
}
