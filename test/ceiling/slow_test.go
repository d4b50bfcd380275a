package ceiling_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

const ms = time.Millisecond

// slowScene is a light load on a Redis whose replies are slow, but in time.
type slowScene struct {
	setup
	// perSecond is the rate of requests at each replica.
	perSecond float64
	length    time.Duration
	// disturb runs until the test ends.
	disturb    func(*fleet)
	fillsRedis bool
	mostFailed float64
}

var slowScenes = map[string]slowScene{
	"neighbors":   {setup{distance: ms / 2, holdsReplies: true}, 1000, 10 * time.Second, neighbors, true, 0.01},
	"spells":      {setup{distance: ms}, 1000, 4600 * ms, spells(15*ms, time.Second, 1300*ms), false, 0.01},
	"long_budget": {setup{distance: 2 * ms, budget: 100 * ms}, 100, 14 * time.Second, spells(70*ms, 3*time.Second, 4*time.Second), false, 0.01},
	"distant":     {setup{distance: 50 * ms, budget: 150 * ms, timeout: 400 * ms}, 500, 7 * time.Second, spells(110*ms, 3*time.Second, 4*time.Second), false, 0.01},
	"jitter":      {setup{distance: ms, timeout: 20 * ms}, 200, 10 * time.Second, jitter(15 * ms), false, 0.06},
}

func TestSlowRedis_LosesNothing(t *testing.T) {
	t.Parallel()
	playSlowScenes(t, 2)
}

func playSlowScenes(t *testing.T, replicas int) {
	for name, s := range slowScenes {
		s.replicas, s.policies = replicas, 3
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(t, s.setup, s.play)
		})
	}
}

// play has the same load before and after one reply that is too late.
func (s slowScene) play(f *fleet) {
	const mostPerSecond = 2000 // More would no longer be a light load.
	load := min(s.perSecond*float64(f.replicas), mostPerSecond) / capacity(f.policies)
	f.offer(load, time.Second/2)
	f.running.Go(func() { s.disturb(f) })
	for _, when := range []string{"before a pause", "after a pause"} {
		o := f.offer(load, s.length)
		f.awaitAnswers()
		if f.Logf("%s: %v", when, o); o.failed() >= s.mostFailed {
			f.Errorf("want under %v failed", s.mostFailed)
		}
		if !s.fillsRedis && f.saturated() > 0 {
			f.Errorf("%d replicas call a nearly idle Redis saturated", f.saturated())
		}
		f.running.Go(func() { f.redis.work(f.budget) })
		f.offer(load, 4*f.budget)
	}
	f.awaitAnswers()
}

// The load is beyond the floor of the window, so some calls are shed.
func TestSlowRedis_IsNotCalledSaturated(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 1, policies: 3, distance: ms}, func(f *fleet) {
		f.running.Go(func() { spells(15*ms, time.Second, 1300*ms)(f) })
		f.offer(0.08, 9*time.Second)
		if f.awaitAnswers(); f.saturated() > 0 {
			f.Error("the replica blames Redis")
		}
	})
}

// neighbors are two clients of another application, which keep Redis busy with commands of 5 to 8 ms.
func neighbors(f *fleet) {
	for client := range uint64(2) {
		random := rand.New(rand.NewPCG(*seed, 1+client))
		f.running.Go(func() {
			for redisconn.Sleep(f.Context(), ms/10+time.Duration(random.ExpFloat64()*float64(2*ms))) {
				f.redis.work(5*ms + time.Duration(random.Int64N(int64(3*ms))))
			}
		})
	}
}

// spells make the round trip longer for a time, again and again.
func spells(roundTrip, length, pause time.Duration) func(*fleet) {
	return func(f *fleet) {
		for f.Context().Err() == nil {
			time.Sleep(pause)
			f.redis.Delay(roundTrip)
			time.Sleep(length)
			f.redis.Delay(f.distance)
		}
	}
}

// jitter gives round trips a random length.
func jitter(longest time.Duration) func(*fleet) {
	return func(f *fleet) {
		for random := rand.New(rand.NewPCG(*seed, 1)); redisconn.Sleep(f.Context(), ms/2); {
			f.redis.Delay(f.distance + time.Duration(random.Int64N(int64(longest-f.distance))))
		}
	}
}
