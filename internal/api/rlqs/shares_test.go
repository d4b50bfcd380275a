package rlqs_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const fast = "token_bucket: {rate: 300/s}, fail_mode: fail_closed"

func TestShares_FollowTheLoad(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		for before := 20; before < 25; before++ { // The load moves at each time between two reports.
			simulate(t, fast, replicas, 3, func(m *mesh) {
				m.envoys[2].send("acme", 1)
				m.run(before, 400, 50, 0)
				admitted := m.run(25, 0, 50, 400)
				m.Log(replicas, "replicas:", admitted)
				m.within("the mean", sum(admitted)/25, 285, 360)
				m.within("the worst second after the first ones", slices.Min(admitted[6+replicas/2:]), 270, 310)
			})
		}
	}
}

func TestShares_RefuseNothingWellBelowTheLimit(t *testing.T) {
	for _, envoys := range []int{1, 3, 20} {
		simulate(t, fast, 2, envoys, func(m *mesh) {
			rates := slices.Repeat([]int{120 / envoys}, envoys)
			m.within("at the start", sum(m.run(10, rates...)), 1140, 1200)
			m.within("later", sum(m.run(30, rates...)), 3600, 3600)
		})
	}
}

func TestShares_UseTheLimitWithHundredsOfEnvoys(t *testing.T) {
	for _, rate := range []int{5, 300, 3000} {
		simulate(t, fmt.Sprintf("sliding_window: {limit: %d, window: 1s}, fail_mode: fail_closed", rate), 2, 300, func(m *mesh) {
			rates := slices.Repeat([]int{1 + rate/150}, 300)
			m.run(90, rates...)
			m.within(fmt.Sprint("of ", rate, "/s in 240 s"), sum(m.run(240, rates...)), 230*rate-300, 250*rate+300)
		})
	}
}

// The promise of docs/reference/rlqs.md holds in every span of time, while load jumps and Envoys change their replica.
func TestShares_KeepThePromise(t *testing.T) {
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 27))
		rate, replicas, envoys := 1+random.IntN(1<<random.IntN(12)), 1+random.IntN(3), 1+random.IntN(1<<random.IntN(9))
		burst := 1 + random.IntN(3*rate)
		simulate(t, fmt.Sprintf("token_bucket: {rate: %d/s, burst: %d}, fail_mode: fail_closed", rate, burst), replicas, envoys, func(m *mesh) {
			var admitted []int
			for len(admitted) < 200 {
				rates, busy := make([]int, envoys), random.IntN(5)
				for i := range rates {
					if random.IntN(4) < busy {
						rates[i] = random.IntN(3 * rate)
					}
				}
				if e := m.envoys[random.IntN(envoys)]; len(admitted) > 10 && random.IntN(4) == 0 {
					e.move(random.IntN(replicas))
				}
				admitted = append(admitted, m.run(1+random.IntN(15), rates...)...)
			}
			above, worst := 0, 0
			for _, n := range admitted {
				above = max(0, above+n-rate)
				worst = max(worst, above)
			}
			m.within(fmt.Sprintf("seed %d, %d/s, %d replicas, %d Envoys: above the rate", seed, rate, replicas, envoys),
				worst, 0, replicas*(burst+10*rate)+3*envoys)
		})
	}
}

func TestShares_HoldWithoutTheService(t *testing.T) {
	simulate(t, fast, 1, 3, func(m *mesh) {
		m.envoys[2].send("acme", 1)
		m.run(30, 400, 50, 0)
		m.replicas[0].kill()
		m.within("without the service", sum(m.run(60, 400, 400, 400))/60, 285, 330)
		m.replicas[0] = m.newReplica()
		admitted := m.run(30, 400, 400, 400)
		m.Log(admitted)
		m.within("the best second after its start", slices.Max(admitted), 290, 340)
		m.within("the worst", slices.Min(admitted), 260, 310)
	})
}

func TestShares_HoldWithoutTheStore(t *testing.T) {
	simulate(t, fast, 2, 4, func(m *mesh) {
		m.run(30, 400, 50, 0, 0)
		m.away.Store(true)
		m.within("the mean", sum(m.run(60, 0, 400, 400, 400))/60, 285, 330)
	})
}

func TestShares_EndWithALongerLimit(t *testing.T) {
	simulate(t, "limits: [{token_bucket: {rate: 10/s}}, {fixed_window: {limit: 1000, window: 10min}}], fail_mode: fail_closed", 2, 3, func(m *mesh) {
		admitted := m.run(660, 20, 20, 20)
		m.within("in the first minute", sum(admitted[:60]), 570, 720)
		m.within("in the window", sum(admitted[:600]), 990, 1020)
		m.within("in the next minute", sum(admitted[600:]), 550, 720)
	})
}

func TestShares_LeaveTheRestToEnvoysThatAsk(t *testing.T) {
	simulate(t, fast, 1, 2, func(m *mesh) {
		m.run(20, 100, 100)
		admitted := 0
		for range 60 {
			for admitted += sum(m.run(1, 100, 100)); m.ask(1).Allowed; {
				admitted++
			}
		}
		m.within("the mean of both protocols", admitted/60, 285, 310)
	})
}

func TestShares_LeaveNoDebtInTheRateAfterAnOutage(t *testing.T) {
	const fields = "limits: [{token_bucket: {rate: 20/s, burst: 40}}, {fixed_window: {limit: 5000, window: 7d}}], fail_mode: fail_open"
	for replicas := 1; replicas <= 2; replicas++ {
		for name, c := range map[string]struct {
			before   int // seconds of traffic
			doesMove bool
		}{"a new tenant": {}, "an older tenant": {before: 20}, "a new tenant whose Envoy reconnects": {doesMove: true}} {
			t.Run(fmt.Sprint(replicas, " replicas, ", name), func(t *testing.T) {
				simulate(t, fields, replicas, 2, func(m *mesh) {
					allowed := sum(m.run(c.before, 5, 5))
					m.away.Store(true)
					allowed += sum(m.run(40, 5, 5))
					m.away.Store(false)
					if c.doesMove {
						m.envoys[0].move(replicas - 1)
					}
					checks := 0
					for range 30 {
						if allowed += sum(m.run(1, 5, 5)); m.ask(1).Allowed {
							checks++
						}
					}
					m.within("allowed checks", checks, 30, 30)
					m.run(30)
					bucket := limit.Bucket{Limits: m.policy().Limits, Key: m.policy().BucketKey([]policy.Entry{
						{Key: "tenant", Value: "acme"}, {Key: "endpoint_id", Value: "search"},
					})}
					results := make([]limit.Result, 1)
					m.memory.Decide([]limit.Charge{bucket.Read(1)}, results)
					// Each replica forgives what the limit regains in the outage, rounded up.
					m.within("the weekly count", 5000-int(results[0].Remaining), allowed+checks-2*replicas, allowed+checks)
				})
			})
		}
	}
}
