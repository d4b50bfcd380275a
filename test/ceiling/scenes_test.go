package ceiling_test

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The loads, as multiples of the capacity of Redis.
const (
	busy  = 0.6
	flood = 1.5
)

const farAway = 10 * time.Millisecond

// servedReplicas is how many one Redis serves, by docs/operate/sizing.md.
const servedReplicas = 24

// leastDecided is the share of its capacity that Redis must decide in a flood, by the number of replicas.
var leastDecided = map[int]float64{2: 0.9, 6: 0.8, 12: 0.7, 24: 0.6, 60: 0.6}

// mayOpenTwice is how many breakers may do so after an outage. The first windows of 60 replicas exceed the budget.
var mayOpenTwice = map[int]int{60: 6}

func TestSuddenFlood(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 24, mode: limit.FailOpen}, suddenFlood)
}

func TestReplicasJoinInAFlood(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 4}, joinUntil(12))
}

func TestPause(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 24}, pauseFor(3*time.Second))
}

func TestFailoverToADistantMaster(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 24, holdsReplies: true}, failover)
}

func suddenFlood(f *fleet) {
	f.useUpALimit()
	before := f.offer(busy, time.Second)
	if n := f.saturated(); n > 0 {
		f.Errorf("%d replicas call Redis saturated before the flood", n)
	}
	f.floodAndRecover(f.offer(flood, time.Second))
	f.wantNormal("before the flood", before)
}

func slowRamp(f *fleet) {
	f.useUpALimit()
	f.floodAndRecover(f.ramp(busy, flood, 6*time.Second))
}

// floodAndRecover continues a flood that has begun, and ends it.
func (f *fleet) floodAndRecover(onset *outcome) {
	during := f.offer(flood, 2*time.Second)
	f.offer(busy, time.Second)
	after := f.offer(busy, time.Second/2)
	f.awaitAnswers()
	f.Log("as the flood begins:", onset)
	f.wantToHold(during)
	f.wantNormal("a second after the flood", after)
	if most := 2*f.distance + 10*time.Millisecond; after.wait(0.5) > most {
		f.Errorf("want half of those answers within %v", most)
	}
	if n := onset.secondLimits + during.secondLimits; n > 0 {
		f.Errorf("%d requests were allowed for a client that had used up its limit", n)
	}
}

// joinUntil has an autoscaler triple the replicas in a flood, up to a number.
//
// Beyond servedReplicas, docs/operate/overload.md allows timeouts: "In a flood, some calls do that every ten seconds, and
// in the second after new replicas have joined." They start within one second, so that excuses two.
func joinUntil(replicas int) func(*fleet) {
	return func(f *fleet) {
		f.offer(flood, time.Second)
		var excused, judged []*outcome
		for len(f.all) < replicas {
			f.add(min(2*len(f.all), replicas-len(f.all)))
			if len(f.all) <= servedReplicas {
				judged = append(judged, f.offer(flood, 4*time.Second))
				continue
			}
			excused = append(excused, f.offer(flood, 2*time.Second))
			judged = append(judged, f.offer(flood, 2*time.Second))
		}
		f.offer(flood, time.Second/2) // The last replica needs the time to judge Redis.
		f.awaitAnswers()
		for _, o := range excused {
			f.wantToDecide("while replicas join", o)
		}
		for _, o := range judged {
			f.wantToHold(o)
		}
	}
}

// pauseFor stops Redis, while the replicas keep the usage reports for it.
func pauseFor(length time.Duration) func(*fleet) {
	return func(f *fleet) {
		f.reportsUsage = true
		load := busy * float64(f.policies) / float64(f.policies+1) // A report is one more bucket.
		f.offer(load, time.Second/2)
		f.redis.Freeze()
		f.offer(load, length)
		hasBacklog := func(r *replica) bool { return r.guard.Deferred().Waiting > 0 }
		if f.count(hasBacklog) < f.replicas {
			f.Fatal("a replica has no backlog")
		}
		f.redis.Thaw()
		f.wantToRecover(load)
		for began := time.Now(); f.count(hasBacklog) > 0; {
			if time.Since(began) > time.Minute {
				f.Fatal("the backlog does not end")
			}
			f.wantNormal("beside the backlog", f.offer(load, time.Second))
		}
	}
}

func failover(f *fleet) {
	f.offer(busy, time.Second/2)
	f.redis.Kill()
	f.offer(busy, time.Second)
	f.distance = farAway
	f.sentinels.promote(newRedis(f.redis.Network, f.setup))
	f.wantToRecover(busy)
}

// wantToRecover is for the end of an outage. A replica needs up to a second to connect, and Envoy another to know that.
func (f *fleet) wantToRecover(load float64) {
	first := f.offer(load, 2*time.Second)
	f.wantNormal("two seconds after the outage", f.offer(load, time.Second))
	f.Log("until then:", first)
	once, twice := f.openedMoreThan(0), f.openedMoreThan(1)
	f.Logf("%d breakers have opened, and %d of them a second time", once, twice)
	if once < f.replicas || twice > mayOpenTwice[f.replicas] {
		f.Errorf("want all to open once, and at most %d again", mayOpenTwice[f.replicas])
	}
}

func (f *fleet) wantToHold(o *outcome) {
	f.Helper()
	f.wantToDecide("in the flood", o)
	if o.asInAnOutage() >= 0.02 {
		f.Error("want under 2 % as in an outage")
	}
}

// wantToDecide is wantToHold without its bound on timeouts.
func (f *fleet) wantToDecide(when string, o *outcome) {
	f.Helper()
	f.Logf("%s: %v", when, o)
	if least := leastDecided[len(f.all)]; o.decided < least {
		f.Errorf("want %v decided", least)
	}
	opened, degraded := f.openedMoreThan(0), f.count(func(r *replica) bool { return r.wasDegraded.Load() })
	if opened+degraded > 0 {
		f.Errorf("%d breakers have opened, and %d replicas have turned degraded", opened, degraded)
	}
	if n := f.saturated(); n < len(f.all) {
		f.Errorf("only %d of %d replicas call Redis saturated", n, len(f.all))
	}
}

func (f *fleet) wantNormal(when string, o *outcome) {
	f.Helper()
	f.awaitAnswers()
	f.Logf("%s: %v", when, o)
	if o.failed() >= 0.01 {
		f.Errorf("%s: want under 1 %% failed", when)
	}
}
