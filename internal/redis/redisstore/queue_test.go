package redisstore

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestQueue_ABatchIsWhatHasArrivedAndWaitsForNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, start := fullSizeQueue(), time.Now()
		for _, c := range []struct{ arrived, batch int }{{1, 1}, {3, 3}, {2, 2}, {maxBatch + 5, maxBatch}, {0, 5}} {
			for range c.arrived {
				q.push(call("any", 1, time.Hour))
			}
			<-q.wake
			if n := len(takeBatch(q, maxBatch)); n != c.batch || time.Since(start) != 0 {
				t.Errorf("a batch has %d calls after %v, want %d immediately", n, time.Since(start), c.batch)
			}
		}
	})
}

// fullSizeQueue returns a queue whose window allows full batches.
func fullSizeQueue() *queue {
	w := newWindow(2, failure.DefaultBudget)
	w.size, w.lastUsed = 2*maxBatchLimits, time.Now().Add(time.Hour)
	return newQueue(queueSize, w)
}

// takeBatch makes a round trip that leaves the window as it is.
func takeBatch(q *queue, n int) []*failure.Call {
	calls, f := q.take(nil, n)
	q.done(f, sample{})
	return calls
}

// call returns a request with so many buckets, whose caller waits for so long.
func call(name string, buckets int, wait time.Duration) *failure.Call {
	bucket := limit.Bucket{Key: name, Limits: []limit.Limit{limit.NewFixedWindow(1, time.Hour)}}
	c := failure.NewCall(slices.Repeat([]limit.Charge{bucket.Spend(1, 1, limit.IfAdmitted)}, buckets), time.Now().Add(wait))
	c.Context = context.Background()
	return c
}

func names(calls []*failure.Call) (all []string) {
	for _, c := range calls {
		all = append(all, c.Charges[0].Key)
	}
	return all
}

func TestQueue_AFloodOfOneKindOfCallHoldsUpNoOther(t *testing.T) {
	release := call("release", 1, time.Hour)
	release.Charges[0] = release.Charges[0].Bucket().Release(limit.NoSlot + 2)
	for name, c := range map[string]struct {
		floodBuckets int
		other        *failure.Call
		batch        int
	}{
		"plain beside costly":    {100, call("plain", 1, time.Hour), 4},
		"costly beside plain":    {1, call("costly", 200, time.Hour), 57},
		"a release beside plain": {1, release, maxBatch},
	} {
		q := fullSizeQueue()
		for range 1000 {
			q.push(call("flood", c.floodBuckets, time.Hour))
		}
		q.push(c.other)
		if batch := takeBatch(q, maxBatch); !slices.Contains(batch, c.other) || len(batch) != c.batch {
			t.Errorf("%s: the batch is %v, want %d calls with the other one", name, names(batch), c.batch)
		}
	}
}

func TestQueue_AgedCallsGiveWayToThoseThatCanBeInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fullSizeQueue()
		q.push(call("gone", 1, 50*time.Millisecond))
		q.push(call("oldest", 1, 100*time.Millisecond))
		q.push(call("old", 1, 100*time.Millisecond))
		time.Sleep(60 * time.Millisecond)
		q.push(call("new", 1, 100*time.Millisecond))
		q.push(call("newest", 1, 100*time.Millisecond))
		got := [][]string{names(takeBatch(q, 3)), names(takeBatch(q, 3))}
		want := [][]string{{"gone", "new", "newest", "old"}, {"oldest"}}
		if diff := cmp.Diff(want, got); diff != "" || q.len() != 0 {
			t.Errorf("%d calls are left, and the batches are (-want +got):\n%s", q.len(), diff)
		}
	})
}

func TestQueue_ClassesTakeTurnsAcrossRoundTripsOfOneCall(t *testing.T) {
	q := fullSizeQueue()
	q.window.size = 1
	for range 1000 {
		report, deferred := call("report", 1, time.Hour), call("deferred", 1, time.Hour)
		report.Charges[0] = report.Charges[0].Bucket().Report(1)
		deferred.Charges[0], deferred.Context = deferred.Charges[0].Bucket().Report(1), nil
		for _, c := range []*failure.Call{deferred, report, call("plain", 4, time.Hour), call("costly", 40, time.Hour)} {
			q.push(c)
		}
	}
	got := map[string]int{}
	for range 112 {
		got[strings.Join(names(takeBatch(q, maxBatch)), "+")]++
	}
	if diff := cmp.Diff(map[string]int{"report": 80, "plain": 20, "costly": 2, "deferred": 10}, got); diff != "" {
		t.Errorf("round trips (-want +got):\n%s", diff)
	}
}

func TestQueue_ARoundTripThatHangsKeepsItsRoomOnlyWithinTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := fullSizeQueue()
		q.window.size = 1
		q.push(call("hangs", 1, time.Hour))
		q.push(call("next", 1, time.Hour))
		q.take(nil, maxBatch)
		before := names(takeBatch(q, maxBatch))
		time.Sleep(patience(failure.DefaultBudget))
		if after := names(takeBatch(q, maxBatch)); len(before) > 0 || len(after) != 1 {
			t.Errorf("another connection gets %v at first, and then %v", before, after)
		}
	})
}
