package coalesce

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

type worker chan struct{}

// expect takes the worker's signal, if it has one.
func (w worker) expect(t *testing.T, want bool, when string) {
	t.Helper()
	synctest.Wait()
	isWoken := len(w) > 0
	if isWoken {
		<-w
	}
	if isWoken != want {
		t.Errorf("%s: woken is %t, want %t", when, isWoken, want)
	}
}

// read returns the contexts of n calls that have arrived together.
func read(r *Reader, n int) (calls []*Member) {
	for range n {
		calls = append(calls, r.Add(context.Background()))
	}
	r.EndGroup()
	return calls
}

func TestWake_WaitsUntilEachCallIsQueuedOrAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls, shardA, shardB := read(new(Reader), 3), make(worker, 1), make(worker, 1)
		calls[0].Wake(shardA)
		calls[0].Wake(shardB)
		calls[0].Leave()
		calls[1].Wake(shardA)
		shardA.expect(t, false, "one call is missing")
		calls[2].Leave()
		shardA.expect(t, true, "all are ready")
		shardB.expect(t, true, "all are ready")
		calls[1].Wake(shardB)
		shardB.expect(t, true, "a call is queued again")
		time.Sleep(maxDelay)
		shardA.expect(t, false, "nothing more is queued")
	})
}

func TestWake_WaitsForTheRestOfTheRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := new(Reader), make(worker, 1)
		r.Add(t.Context()).Wake(w)
		w.expect(t, false, "more calls may have arrived")
		r.EndGroup()
		w.expect(t, true, "all calls are known")
	})
}

func TestWake_AStuckCallDelaysOnlyItsGroupAndOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := new(Reader), make(worker, 1)
		calls := read(r, 4)
		calls[0].Wake(w)
		read(r, 1)[0].Wake(w)
		w.expect(t, true, "a call of the next read")
		MemberOf(t.Context()).Wake(w)
		w.expect(t, true, "a call without a group")
		time.Sleep(maxDelay - time.Nanosecond)
		calls[1].Wake(w)
		w.expect(t, false, "before the longest delay")
		time.Sleep(time.Nanosecond)
		w.expect(t, true, "after the longest delay")
		calls[2].Wake(w)
		w.expect(t, true, "a later call of the group")
	})
}

func TestReader_SplitsALargeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := make(worker, 1)
		for i, call := range read(new(Reader), 3*maxCalls) {
			call.Wake(w)
			w.expect(t, (i+1)%maxCalls == 0, "a call of a large read")
		}
	})
}
