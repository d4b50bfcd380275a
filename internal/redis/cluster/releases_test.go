package cluster

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

const slotTTL = 6 * time.Minute

var threeSlots = limit.Bucket{Key: "slots", Limits: []limit.Limit{{Algorithm: limit.Running, Capacity: 3, Period: slotTTL.Microseconds()}}}

// repeaterRig is a running Repeater and the store behind it.
type repeaterRig struct {
	*Repeater
	t *testing.T

	mu       sync.Mutex
	latency  time.Duration
	failure  failure.Cause
	denies   bool
	executed []int64 // the amount of each charge: a slot ID, which is negative for a release
}

func play(t *testing.T, f func(*repeaterRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &repeaterRig{t: t, latency: time.Millisecond}
		r.Repeater = newRepeater(r.execute)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { r.Run(ctx) })
		defer running.Wait()
		defer stop()
		f(r)
	})
}

func (r *repeaterRig) execute(c *failure.Call) {
	r.mu.Lock()
	defer r.mu.Unlock()
	cause := r.failure
	time.AfterFunc(r.latency, func() {
		if cause != failure.CauseNone {
			c.Fail(cause)
			return
		}
		r.mu.Lock()
		r.executed = append(r.executed, c.Charges[0].Amount())
		c.Results[0].Allowed = !r.denies
		r.mu.Unlock()
		c.Finish()
	})
}

// set says how the store answers the calls that come from now on.
func (r *repeaterRig) set(latency time.Duration, cause failure.Cause) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.latency, r.failure = latency, cause
}

func (r *repeaterRig) call(c limit.Charge) {
	call := failure.NewCall([]limit.Charge{c}, time.Now().Add(time.Second))
	r.Submit(call)
	<-call.Done()
}

func (r *repeaterRig) releaseAll(first, last int64) {
	for id := first; id <= last; id++ {
		r.call(threeSlots.Release(id))
	}
}

// after lets time pass, and returns what was executed since its last call.
func (r *repeaterRig) after(d time.Duration) (executed []int64) {
	time.Sleep(d)
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	executed, r.executed = r.executed, nil
	return executed
}

// expect checks what is executed until all is quiet, in any order.
func (r *repeaterRig) expect(want ...int64) {
	r.t.Helper()
	if diff := cmp.Diff(want, slices.Sorted(slices.Values(r.after(time.Minute)))); diff != "" {
		r.t.Errorf("executed (-want +got):\n%s", diff)
	}
}

func TestRepeater_RepeatsOnlyReleasesAndOnlyWhenTold(t *testing.T) {
	play(t, func(r *repeaterRig) {
		r.call(threeSlots.Acquire(1))
		r.call(threeSlots.Release(2))
		r.call(threeSlots.Release(2))
		r.call(limit.Bucket{Key: "tokens"}.Refund(7))
		r.expect(-7, -2, -2, 1)
		for range 2 { // The second master can be lost as well.
			r.Repeat()
			r.expect(-2)
		}
	})
}

func TestRepeater_TriesAgainUntilTheSlotHasExpired(t *testing.T) {
	for outage, want := range map[time.Duration][]int64{slotTTL - time.Minute: {-2, -1}, slotTTL + time.Minute: nil} {
		play(t, func(r *repeaterRig) {
			r.call(threeSlots.Release(1))
			r.expect(-1)
			r.set(time.Millisecond, failure.CauseDial)
			r.Repeat()
			r.Release(new(threeSlots.Acquire(2)))
			time.Sleep(outage - time.Minute)
			r.set(time.Millisecond, failure.CauseNone)
			r.expect(want...)
		})
	}
}

// The release in flight may reach the old master, or arrive before the acquisition that it is to undo.
func TestRepeater_RepeatsAReleaseThatWasInFlight(t *testing.T) {
	play(t, func(r *repeaterRig) {
		r.Release(new(threeSlots.Acquire(1)))
		r.Repeat()
		r.expect(-1, -1)
		r.Release(new(threeSlots.Acquire(2)))
		r.Release(new(threeSlots.Acquire(2)))
		r.expect(-2, -2)
	})
}

func TestRepeater_ForgetsOldReleases(t *testing.T) {
	play(t, func(r *repeaterRig) {
		r.releaseAll(1, 2)
		time.Sleep(maxAge / 2)
		r.call(threeSlots.Release(1))
		r.after(maxAge/2 + time.Second)
		r.Repeat()
		r.expect(-1)
	})
}

func TestRepeater_DoesNotReleaseASlotThatIsAcquiredAgain(t *testing.T) {
	for name, c := range map[string]struct {
		cause failure.Cause // of the release
		want  []int64
	}{
		"the release is slow": {failure.CauseNone, []int64{-1, 1}},
		"the release fails":   {failure.CauseReset, []int64{1}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(r *repeaterRig) {
				r.set(10*time.Millisecond, c.cause)
				r.Release(new(threeSlots.Acquire(1)))
				r.set(time.Millisecond, failure.CauseNone)
				r.call(threeSlots.Acquire(1))
				r.Repeat()
				if diff := cmp.Diff(c.want, r.after(time.Minute)); diff != "" {
					t.Errorf("executed (-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestRepeater_ReleasesTheSlotIfTheSecondAttemptDoesNotGetIt(t *testing.T) {
	for cause, want := range map[failure.Cause][]int64{failure.CauseDial: {-1}, failure.CauseNone: {-1, 1}} {
		play(t, func(r *repeaterRig) {
			r.denies = true
			r.set(time.Millisecond, failure.CauseDial)
			r.Release(new(threeSlots.Acquire(1)))
			r.set(time.Millisecond, cause)
			r.call(threeSlots.Acquire(1))
			r.set(time.Millisecond, failure.CauseNone)
			r.expect(want...)
		})
	}
}

func TestRepeater_BeginsWithTheLatestAndLeavesTimeForRequests(t *testing.T) {
	play(t, func(r *repeaterRig) {
		const n = 10 * batchSize
		r.releaseAll(1, n)
		r.after(0)
		r.Repeat()
		first := r.after(pauseFactor * time.Millisecond)
		if len(first) != batchSize || slices.Max(first) != -(n-batchSize+1) {
			t.Errorf("the first releases are %v, want the latest %d", first, batchSize)
		}
		if rest := r.after(time.Second); len(rest) != n-batchSize {
			t.Errorf("%d more releases, want %d", len(rest), n-batchSize)
		}
	})
}

// Releases that wait for one master of a Cluster must outlast the traffic of the others.
func TestRepeater_KeepsWhatIsDueWithinItsBounds(t *testing.T) {
	play(t, func(r *repeaterRig) {
		r.set(time.Microsecond, failure.CauseDial)
		r.Release(new(threeSlots.Acquire(1)))
		for round := range int64(4) {
			for id := range int64(maxRecent + 100) {
				r.Submit(failure.NewCall([]limit.Charge{threeSlots.Release(2 + round<<20 + id)}, time.Time{}))
			}
			r.Repeat()
			r.Repeater.mu.Lock()
			if n := len(r.log.known); n > maxRecent+maxDue {
				t.Errorf("%d releases are remembered", n)
			}
			r.Repeater.mu.Unlock()
		}
		r.set(time.Microsecond, failure.CauseNone)
		if executed := r.after(time.Minute); !slices.Contains(executed, -1) {
			t.Errorf("the first release is not among the %d that were repeated", len(executed))
		}
	})
}
