package ceiling_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
)

// A replica without a window has two connections, and its full batches have 37 requests with seven policies.
const (
	connections = 2
	fullBatch   = 37
	batchCost   = callCost + 7*fullBatch*bucketCost
)

// noPings keeps chance out of a comparison with full batches. Pings come at random times, and each costs its connection
// a round trip, with or without a window.
var noPings = redisstore.Timing{CheckInterval: time.Hour}

func (f *fleet) fullRoundTrip() time.Duration { return f.distance + batchCost + f.readsLate }

// wantFullBatches overloads the connections of one replica.
func (f *fleet) wantFullBatches() {
	most := connections * batchCost.Seconds() / f.fullRoundTrip().Seconds()
	f.offer(1.5*most, time.Second)
	o := f.offer(1.5*most, 4*time.Second)
	f.awaitAnswers()
	if o.decided < 0.95*most || o.asInAnOutage() > 0 {
		f.Errorf("%v, want %.2f decided", o, most)
	}
}

func TestOneReplica_TakesNeitherDistanceNorItsOwnDelayForAQueue(t *testing.T) {
	t.Parallel()
	for _, s := range []setup{
		{replicas: 1, distance: farAway},
		{replicas: 1, readsLate: 12 * time.Millisecond},
		{replicas: 1, readsLate: 30 * time.Millisecond},
		{replicas: 1, distance: farAway, readsLate: 12 * time.Millisecond},
	} {
		s.timing = noPings
		play(t, s, func(f *fleet) {
			f.wantFullBatches()
			if f.saturated() > 0 {
				f.Error("the replica blames Redis")
			}
		})
	}
}

func TestOneReplica_TakesNoSingleLateRepliesForAQueue(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 1, distance: farAway, timing: noPings}, func(f *fleet) {
		f.running.Go(func() {
			for redisconn.Sleep(f.Context(), 80*time.Millisecond) {
				f.redis.Delay(f.distance + 3*time.Millisecond)
				time.Sleep(f.fullRoundTrip())
				f.redis.Delay(f.distance)
			}
		})
		f.offer(busy, 4*time.Second)
		if f.awaitAnswers(); f.saturated() > 0 {
			f.Error("the replica blames Redis")
		}
	})
}

// A route can change, and a proxy can move to another server, while the connections stay open.
func TestOneReplica_LearnsANewDistanceWithinASecond(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 1, timing: noPings}, func(f *fleet) {
		f.offer(0.2, time.Second)
		f.distance = farAway
		f.redis.Delay(f.distance)
		f.wantFullBatches()
	})
}

// The bound compares with full batches from the start. An idle connection can take the first request of a burst alone,
// with or without a window, so the burst arrives while they are busy.
func TestOneReplica_NeedsAtMostThreeMoreRoundTripsForABurst(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 1, distance: farAway, timing: noPings}, func(f *fleet) {
		for _, roundTrips := range []int{1, 2, 5, 10} {
			f.occupyConnections()
			o := f.burst(roundTrips * connections * fullBatch)
			f.awaitAnswers()
			if most := time.Duration(roundTrips+3)*f.fullRoundTrip() + batchCost; o.failed() > 0 || o.wait(1) > most {
				f.Errorf("a burst of %d round trips ends after %v, want %v: %v", roundTrips, o.wait(1), most, o)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

// occupyConnections sends a request on each, and returns just before the first reply.
func (f *fleet) occupyConnections() {
	for range connections {
		f.burst(1)
		synctest.Wait()
	}
	time.Sleep(f.distance)
}

func TestBurstOf5000_LosesNothing(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{1, 2, 12} {
		play(t, setup{replicas: replicas, policies: 3}, func(f *fleet) {
			o := f.burst(5000)
			if f.awaitAnswers(); o.failed() > 0 {
				f.Error(o)
			}
		})
	}
}
