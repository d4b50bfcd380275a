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
