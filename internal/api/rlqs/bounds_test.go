package rlqs_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/honestlimit/ratelimit/internal/api/rlqs"
)

var seeds = flag.Uint64("seeds", 24, "number of meshes in TestServer_HoldsBothBounds")

// steady sends evenly spaced requests to the first envoys in turn. It calls each, if not nil, before every second.
func (m *mesh) steady(seconds int, rate float64, envoys int, each func(second int)) (allowed []int, sent int) {
	allowed = make([]int, seconds)
	for step := range seconds * stepsPerSecond {
		if each != nil && step%stepsPerSecond == 0 {
			each(step / stepsPerSecond)
		}
		n := 1 + int(rate*float64(step)/stepsPerSecond) - sent
		for i := range min(n, envoys) {
			allowed[step/stepsPerSecond] += m.envoys[(m.turn+i)%envoys].send("acme", (n-i+envoys-1)/envoys)
		}
		sent, m.turn = sent+n, m.turn+n
		m.step()
	}
	return allowed, sent
}

// The bounds are those of docs/reference/rlqs.md. In each phase every Envoy reconnects, a replica restarts and the store fails.
func TestServer_HoldsBothBounds(t *testing.T) {
	limits := []string{
		"token_bucket: {rate: 10/d, burst: 10}", "sliding_window: {limit: 1000, window: 1d}", "token_bucket: {rate: 10/min, burst: 10}",
		"sliding_window: {limit: 120, window: 30s}", "fixed_window: {limit: 36000, window: 1h}", "token_bucket: {rate: 10/min}",
		"token_bucket: {rate: 1/s, burst: 2}", "sliding_window: {limit: 20, window: 10s}", "token_bucket: {rate: 10/s}",
		"fixed_window: {limit: 50, window: 1s}", "token_bucket: {rate: 300/s}", "token_bucket: {rate: 10000/s}",
	}
	all := []uint64{423, 572} // In these, the restart comes at a bad moment.
	for seed := range *seeds {
		all = append(all, seed)
	}
	for _, seed := range all {
		random, fields := rand.New(rand.NewPCG(seed, 34)), limits[int(seed)%len(limits)]
		replicas, envoys := 1+random.IntN(3), []int{1, 2, 3, 10, 30, 100}[random.IntN(6)]
		failsOpen := int(seed)/len(limits)%2 == 0
		fields += map[bool]string{true: ", fail_mode: fail_open", false: ", fail_mode: fail_closed"}[failsOpen]
		play := func(m *mesh) {
			if sendAddresses := int(seed)/(2*len(limits))%2 == 0; !sendAddresses {
				for _, e := range m.envoys {
					e.address = ""
				}
			}
			l := m.policy().Limits
			pace, paced := rlqs.PaceOf(l)
			rate, capacity, used := rlqs.LongTermRate(l), int(l[0].Tokens()), envoys
			if !paced {
				used = min(envoys, capacity/4)
			}
			name := fmt.Sprintf("seed %d, %s, %d replicas, %d Envoys", seed, fields, replicas, used)
			faults := func(seconds int, storeFails bool) func(int) {
				moves, restart, outage := random.Perm(seconds), random.IntN(seconds), random.IntN(seconds-30)
				m.Logf("restart at %d s, outage at %d s", restart, outage)
				return func(second int) {
					m.away.Store(storeFails && second >= outage && second < outage+20)
					if i := moves[second]; i < used {
						m.envoys[i].move(random.IntN(replicas))
					}
					if second == restart {
						m.stop(0)
						m.replicas[0] = m.newReplica()
					}
				}
			}
			busy := []int{1, used, used}[random.IntN(3)]
			m.steady(30, rate/2, used, nil)
			m.steady(30, rate/2, busy, nil)
			allowed, sent := m.steady(300, rate/2, busy, faults(300, failsOpen))
			m.within(fmt.Sprint(name, ", ", busy, " busy, at half the limit"), sum(allowed), sent*99/100, sent)

			allowed, _ = m.steady(120, 3*rate+float64(used+capacity/20), used, faults(120, true))
			var above, worst float64
			for _, n := range allowed {
				above = max(0, above+float64(n)-rate)
				worst = max(worst, above)
			}
			// The restarted replica counts twice, and so does each Envoy, because it reconnects.
			most := (replicas+1)*int(pace.Burst+10*rate) + used*(1+2*2)
			if !paced {
				most = 2*capacity + used // The leases at the start are at most the limit.
			}
			if !paced && failsOpen { // Each fallback limiter has the whole limit.
				most += (replicas + 1) * capacity
			}
			m.within(name+", above the rate", int(worst), 0, most)
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) { simulate(t, fields, replicas, envoys, play) })
	}
}

func TestShares_ServeASlowRate(t *testing.T) {
	for replicas := 1; replicas <= 2; replicas++ {
		simulate(t, "token_bucket: {rate: 10/min}, fail_mode: fail_closed", replicas, 2, func(m *mesh) {
			m.envoys[1].send("acme", 1)
			m.steady(36, 5.0/60, 1, nil)
			allowed, sent := m.steady(240, 5.0/60, 1, nil)
			m.within("allowed", sum(allowed), sent, sent)
		})
	}
}

func TestShares_LimitABucketThatBeganWithoutAStream(t *testing.T) {
	simulate(t, "token_bucket: {rate: 1/s, burst: 2}, fail_mode: fail_closed", 1, 1, func(m *mesh) {
		m.envoys[0].send("another", 1)
		m.envoys[0].move(0)
		m.envoys[0].send("acme", 1)
		m.run(5)
		m.within("after the report", sum(m.run(4, 50)), 2, 6)
	})
}

func TestShares_FollowAnEnvoyThatReconnectsDuringAnOutage(t *testing.T) {
	simulate(t, "token_bucket: {rate: 300/s}, fail_mode: fail_open", 2, 2, func(m *mesh) {
		m.run(30, 150, 1)
		m.away.Store(true)
		m.envoys[0].move(1)
		m.within("allowed", sum(m.run(60, 150)), 9000, 9000)
	})
}

func TestServer_SendsNothingForIdleBuckets(t *testing.T) {
	for _, fields := range []string{fast, daily + "fail_closed"} {
		simulate(t, fields, 2, 3, func(m *mesh) {
			m.run(1, 1, 1, 1)
			m.run(70)
			before := m.envoys[0].logged
			m.run(120)
			m.within("log lines", m.envoys[0].logged-before, 0, 0)
		})
	}
}

func TestServer_DoesNotChargeWhatAnOutageRegained(t *testing.T) {
	const window = "sliding_window: {limit: 120, window: 30s}"
	for _, fields := range []string{window, "limits: [{token_bucket: {rate: 10/s}}, {" + window + "}]"} {
		simulate(t, fields+", fail_mode: fail_open", 1, 1, func(m *mesh) {
			m.steady(10, 2.5, 1, nil)
			allowed, sent := m.steady(160, 2.5, 1, func(second int) { m.away.Store(second < 100) })
			m.within(fields, sum(allowed), sent, sent)
		})
	}
}

func TestShares_RegainASpentLimitDuringAnOutage(t *testing.T) {
	const limits = "limits: [{token_bucket: {rate: 100/s}}, {sliding_window: {limit: 60, window: 1m}}]"
	simulate(t, limits+", fail_mode: fail_open", 1, 1, func(m *mesh) {
		m.run(20, 10)
		m.away.Store(true)
		m.steady(120, 0.5, 1, nil)
		allowed, sent := m.steady(600, 0.5, 1, nil)
		m.within("at half the limit", sum(allowed), sent, sent)
		m.within("in a minute of flood after that", sum(m.run(60, 100)), 60, 120)
	})
}

// A bucket that is new in an outage gets leases from the fallback limiter, and shares only when the store is back.
func TestShares_ChargeWhatTheFallbackLeasesHaveAllowed(t *testing.T) {
	const limits = "limits: [{token_bucket: {rate: 20/s}}, {sliding_window: {limit: 300, window: 1d}}]"
	simulate(t, limits+", fail_mode: fail_open", 1, 1, func(m *mesh) {
		m.away.Store(true)
		allowed := sum(m.run(30, 5))
		m.away.Store(false)
		m.run(20)
		m.within("allowed in a day, by a limit of 300", allowed+sum(m.run(120, 5)), 290, 320)
	})
}

func TestLeases_ReachTheFallbackRate(t *testing.T) {
	for rate, want := range map[int]int{8: 480, 100: 600} {
		simulate(t, daily+"fail_open, fallback_rate_per_process: 10/s", 1, 1, func(m *mesh) {
			m.away.Store(true)
			m.run(15, rate)
			m.within("in a minute", sum(m.run(60, rate)), want, want)
		})
	}
}

func TestLeases_AreNotSpentTwiceAcrossRestarts(t *testing.T) {
	simulate(t, "sliding_window: {limit: 20, window: 1d}, fail_mode: fail_closed", 1, 1, func(m *mesh) {
		allowed := sum(m.run(1, 1))
		for range 2 {
			m.stop(0)
			allowed += sum(m.run(11, 2))
			m.replicas[0] = m.newReplica()
			m.run(6)
		}
		m.within("allowed", allowed+sum(m.run(20, 2)), 20, 20)
	})
}

func TestLeases_SurviveRollingUpdatesAndShrinkWhenIdle(t *testing.T) {
	simulate(t, daily+"fail_closed", 2, 3, func(m *mesh) {
		for i := range 10 {
			m.within("allowed", sum(m.run(7, 1, 1, 1)), 21, 21)
			m.stop(i % 2)
			m.replicas[i%2] = m.newReplica()
		}
		m.run(70)
		m.within("left beside three idle leases", int(m.ask(0).Remaining), 760, 760)
	})
}

func TestLeases_ServeTenPerDay(t *testing.T) {
	simulate(t, "fixed_window: {limit: 10, window: 1d}, fail_mode: fail_closed", 2, 2, func(m *mesh) {
		for i := range 8 {
			m.within(fmt.Sprint("request ", i), m.envoys[i%2].send("acme", 1), 1, 1)
			m.run(60)
			m.stop(i % 2)
			m.replicas[i%2] = m.newReplica()
			m.run(60)
		}
		m.within("the rest", sum(m.run(30, 1, 1)), 2, 2)
	})
}

// Random traffic has no guarantee. This logs the figures of docs/reference/rlqs.md.
func TestShares_ServeRandomTraffic(t *testing.T) {
	for _, rate := range []float64{1, 10, 300} {
		simulate(t, fmt.Sprintf("token_bucket: {rate: %v/s, burst: %v}, fail_mode: fail_closed", rate, max(10, rate)), 2, 10, func(m *mesh) {
			random, allowed, sent, next := rand.New(rand.NewPCG(34, 0)), 0, 0, 0.0
			for step := range 600 * stepsPerSecond {
				for ; next*stepsPerSecond <= float64(step); next += random.ExpFloat64() * 2 / rate {
					allowed, sent = allowed+m.envoys[random.IntN(10)].send("acme", 1), sent+1
				}
				m.step()
			}
			m.Logf("at half of %v/s: %d of %d", rate, allowed, sent)
			m.within("allowed", allowed, sent*95/100, sent)
		})
	}
}

func TestLeases_ReportALimitWithTooFewTokens(t *testing.T) {
	simulate(t, "fixed_window: {limit: 10, window: 1d}, fail_mode: fail_closed", 1, 20, func(m *mesh) {
		m.steady(10, 10, 20, nil)
		m.hasProblem("too few tokens")
	})
}
