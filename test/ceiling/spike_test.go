//go:build wide

package ceiling_test

import (
	"testing"
	"time"
)

// A spike has twice the capacity of Redis for 100 ms, so it fits Envoy's timeout. It loses calls only if the floors of
// all replicas together fill the budget. sizing.md has these numbers of replicas.
func TestSpike_FitsFewerReplicasOnASlowerRedis(t *testing.T) {
	for _, c := range []struct {
		setup
		mostFailed float64
	}{
		{setup{replicas: 24}, 0},
		{setup{replicas: 32}, 0.5},
		{setup{replicas: 12, slowdown: 2}, 0},
		{setup{replicas: 16, slowdown: 2}, 0.5},
		{setup{replicas: 10, masters: 3}, 0},
		{setup{replicas: 16, masters: 3}, 0.75},
		{setup{replicas: 5, masters: 3, slowdown: 2}, 0},
		{setup{replicas: 8, masters: 3, slowdown: 2}, 0.75},
	} {
		c.holdsReplies, c.policies = true, 3
		play(t, c.setup, func(f *fleet) {
			var spikes [2]*outcome
			for i := range spikes {
				f.mix(time.Second, honest(0.05))
				spikes[i] = f.mix(100*ms, honest(2))
			}
			f.awaitAnswers()
			for _, o := range spikes {
				if f.Log(o); o.failed() > c.mostFailed {
					f.Errorf("want at most %v of a spike to fail", c.mostFailed)
				}
			}
		})
	}
}

// sizing.md has these flags, and their price.
func TestSixtyReplicas_FitOneServerWithALongerBudgetAndOneConnection(t *testing.T) {
	plain := setup{replicas: 60, holdsReplies: true, policies: 3}
	flagged := plain
	flagged.budget, flagged.connections = 100*ms, 1
	spike := func(f *fleet) *outcome {
		f.mix(time.Second, honest(0.05))
		o := f.mix(100*ms, honest(2))
		f.awaitAnswers()
		f.Log("a spike:", o)
		return o
	}
	play(t, plain, func(f *fleet) {
		if spike(f).failed() < 0.5 {
			f.Error("want most of a spike to fail without the flags, or nobody needs them")
		}
	})
	play(t, flagged, func(f *fleet) {
		if first, second := spike(f), spike(f); first.failed()+second.failed() > 0 {
			f.Error("want no call of a spike to fail")
		}
		f.mix(2*time.Second, honest(0.1), stream{"flood", 1.5, 3, 1})
		quiet := f.mix(2*time.Second, honest(0.1), stream{"flood", 1.5, 3, 1})
		f.awaitAnswers()
		if f.Log("beside a flood:", quiet); quiet.failed() > 0.03 || quiet.wait(0.5) < 50*ms || quiet.wait(0.5) > 150*ms {
			f.Error("want the other policies decided, after about 100 ms")
		}
		f.mix(2*time.Second, honest(0.05))
		f.redis.Freeze()
		hung := f.mix(50*ms, honest(0.05))
		f.awaitAnswers()
		if f.Log("as Redis hangs:", hung); hung.wait(0.5) < 90*ms || hung.wait(0.99) > 100*ms {
			f.Error("want a wait of the whole budget, and no more")
		}
	})
}
