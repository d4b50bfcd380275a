package evaluator

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestRepeat_IsAskedOnlyForReleasesThatLackRedis(t *testing.T) {
	const slots, usage = "match: {}, running: {limit: 2, for_at_most: 1h}", ", cost: {response_header: x-n}, token_bucket: {rate: 9/s}"
	for name, c := range map[string]struct {
		fields string
		cause  failure.Cause
		want   bool
	}{
		"Redis is down":     {slots, failure.CauseDial, true},
		"overload":          {slots, failure.CauseQueueFull, false},
		"a report is in it": {slots + usage, failure.CauseDial, false},
	} {
		t.Run(name, func(t *testing.T) {
			healthy := newReplica(t, nil, c.fields)
			sick := newReplica(t, storeFunc(func(call *failure.Call) { call.Fail(c.cause) }), c.fields)
			healthy.ev.Repeats, sick.ev.Repeats = new(Repeats), new(Repeats)
			end := call("ratelimit.receipt=" + healthy.start(1)[0] + " status=200 " + healthy.set.Domain("shop").Policy("p").Spec.Cost.Usage.Key() + "=5")
			if got := mustEvaluate(t, sick.ev, sick.set, end).NeedsRepeat; got != c.want {
				t.Errorf("got %t, want %t", got, c.want)
			}
			if mustEvaluate(t, healthy.ev, healthy.set, end).NeedsRepeat {
				t.Error("a replica that has Redis asks for a repeat")
			}
		})
	}
}

func TestRepeat_IsCountedOnceInAReplica(t *testing.T) {
	const slots = "match: {}, running: {limit: 2, for_at_most: 1h}"
	for name, c := range map[string]struct {
		fields  string
		ends    int
		settled int64
	}{
		"without usage": {fields: slots + ", cost: {response_header: x}, " + hourly, ends: 1},
		"with nothing to refund in a second policy": {
			fields: slots + "}, {endpoint_id: pages, match: {}, cost: {header: x-pages, refund_header: x}, " +
				"fail_mode: fail_open, " + hourly,
			settled: 8,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, healthy := newReplica(t, answering(t, "down"), c.fields), newReplica(t, nil, c.fields)
				end := call("ratelimit.receipt=" + mustEvaluate(t, healthy.ev, healthy.set, described).Receipt + " status=200")
				ends, settled := 0, int64(0)
				r.ev.Repeats = new(Repeats)
				r.ev.Observe = func(_ context.Context, _ *policy.Domain, e *Evaluation) {
					ends += len(e.Ends)
					for s := range e.Settled {
						settled += s.Tokens
					}
				}
				for range 11 {
					if !mustEvaluate(t, r.ev, r.set, end).NeedsRepeat {
						t.Fatal("the end is not passed on")
					}
				}
				if ends != c.ends || settled != c.settled {
					t.Errorf("counted %d ends and %d tokens, want %d and %d", ends, settled, c.ends, c.settled)
				}
			})
		})
	}
}

// A receipt of 0.14.0 does not say who has allowed its request, so its end is repeated and frees one slot.
func TestRepeat_FreesNoSlotOfTheFallbackLimiterForARequestThatRedisHasAllowed(t *testing.T) {
	for holder, freed := range map[receipt.Holder]int{receipt.Store: 0, 0: 1} {
		synctest.Test(t, func(t *testing.T) {
			const fields = "match: {}, running: {limit: 2, for_at_most: 1h}"
			r := newReplica(t, answering(t, "down"), fields)
			fromRedis, err := receipt.Parse(newReplica(t, nil, fields).start(1)[0])
			if err != nil || fromRedis.Lines[0].SlotHolder != receipt.Store {
				t.Fatalf("the receipt is %+v, %v", fromRedis, err)
			}
			fromRedis.Lines[0].SlotHolder = holder
			r.ev.Repeats = new(Repeats)
			r.start(2)
			for range 3 {
				if !r.needsRepeat(fromRedis.String()) {
					t.Error("the end is not passed on")
				}
				time.Sleep(time.Second)
			}
			r.start(freed)
			r.denies(0)
		})
	}
}

func TestRepeat_EndOfAnotherReplicaFreesTheNewestSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, "match: {}, running: {limit: 2, for_at_most: 1h}")
		r, foreign := f[0], f[1].start(1)
		r.start(1)
		time.Sleep(40 * time.Minute)
		r.start(1)
		r.end("status=200", foreign...)
		r.start(1)
		r.denies(0)
		time.Sleep(21 * time.Minute) // The oldest slot is still there, and expires.
		r.start(1)
		r.denies(0)
	})
}

func (r replica) needsRepeat(receipt string) bool {
	return mustEvaluate(r.t, r.ev, r.set, call("ratelimit.receipt="+receipt+" status=200")).NeedsRepeat
}

// fleet has three replicas without Redis. Its proxy sends an end to any of them, and repeats it at the next ones.
type fleet []replica

func newFleet(t *testing.T, fields string) (f fleet) {
	for range 3 {
		r := newReplica(t, answering(t, "down"), fields)
		r.ev.Repeats = new(Repeats)
		f = append(f, r)
	}
	return f
}

func (f fleet) end(receipt string, first int) {
	for i := 0; i < len(f) && f[(first+i)%len(f)].needsRepeat(receipt); {
		i++
	}
}

func TestRepeat_FindsTheSlotOfASequentialClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, random := newFleet(t, "match: {}, running: {limit: 1, for_at_most: 1h}"), rand.New(rand.NewPCG(1, 2))
		for range 100 {
			f.end(f[random.IntN(3)].start(1)[0], random.IntN(3))
		}
	})
}

func TestRepeat_PassesAReplicaThatHasLoadedFailClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fields = "match: {}, running: {limit: 1, for_at_most: 1h}"
		f := newFleet(t, fields)
		edited, err := policy.Parse("p.yaml", []byte("{domain: shop, policies: [{endpoint_id: p, fail_mode: fail_closed, "+fields+"}]}"))
		if err != nil {
			t.Fatal(err)
		}
		f[1].set = edited
		f.end(f[0].start(1)[0], 1)
		f[0].start(1)
	})
}

func TestRepeat_FreesOneSlotInAllReplicasTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, random := newFleet(t, "match: {}, running: {limit: 2, for_at_most: 1h}"), rand.New(rand.NewPCG(1, 2))
		var running []string
		for range 100 {
			for _, r := range f {
				for e := r.ask(); e.Decision.Allowed; e = r.ask() {
					running = append(running, e.Receipt)
				}
			}
			if len(running) != 6 {
				t.Fatalf("%d requests run, want 2 for each replica", len(running))
			}
			f.end(running[0], random.IntN(3))
			running = running[1:]
		}
	})
}

func TestRepeats_TakeEveryEndOfALongOutageInBoundedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Repeats
		const ends = 3*repeatsPerGeneration + 1
		for slot := range int64(ends) {
			time.Sleep(time.Millisecond)
			end := releaseID{"key", slot}
			r.add(end)
			if !r.has(end) {
				t.Fatalf("end %d is not taken", slot)
			}
			if earlier := max(slot-repeatsPerGeneration, 0); !r.has(releaseID{"key", earlier}) {
				t.Fatalf("end %d is forgotten at end %d", earlier, slot)
			}
		}
		if r.has(releaseID{"key", ends - 2*repeatsPerGeneration - 1}) {
			t.Error("more than two generations are kept")
		}
		time.Sleep(repeatsFor + time.Millisecond)
		if r.has(releaseID{"key", ends - 1}) || r.has(releaseID{"key", ends - 2}) {
			t.Error("ends are kept after the outage")
		}
	})
}
