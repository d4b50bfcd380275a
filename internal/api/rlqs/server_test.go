package rlqs_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/rlqs"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const daily = "fixed_window: {limit: 1000, window: 1d}, fail_mode: "

func TestLeases_GiveEachTenantItsLimit(t *testing.T) {
	simulate(t, "token_bucket: {rate: 10/min, burst: 10}, fail_mode: fail_closed", 2, 3, func(m *mesh) {
		random, admitted := rand.New(rand.NewPCG(27, 0)), make([]int, 40)
		for range 180 {
			for i := range admitted {
				admitted[i] += m.envoys[random.IntN(1+2*(i%2))].send(fmt.Sprint("a", i), 1)
			}
			m.run(1)
		}
		for i, n := range admitted { // The first 10, and 29 that came back until the last request.
			m.within(fmt.Sprint("tenant ", i), n, 38, 40)
		}
	})
}

// Envoys with leases and Envoys that ask use up a quota, and nothing more but the first request at each Envoy.
func TestLeases_KeepThePromise(t *testing.T) {
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 27))
		most, envoys := 1+random.IntN(1<<random.IntN(13)), 1+random.IntN(1<<random.IntN(9))
		kind := []string{"fixed_window: {limit: %d, window: 1d}", "sliding_window: {limit: %d, window: 1d}", "token_bucket: {burst: %d, rate: 1/d}"}[seed%3]
		simulate(t, fmt.Sprintf(kind, most)+", fail_mode: fail_closed", 3, envoys, func(m *mesh) {
			admitted := 0
			for range 120 {
				m.away.Store(random.IntN(10) == 0)
				admitted += m.envoys[random.IntN(envoys)].send("acme", random.IntN(2+most/20))
				if m.run(1); m.ask(1).Allowed {
					admitted++
				}
			}
			m.away.Store(false)
			admitted += sum(m.run(90, most))
			m.within(fmt.Sprintf("seed %d, %d Envoys", seed, envoys), admitted, most, most+envoys)
		})
	}
}

func TestLeases_LoseNothingWhenEnvoysMoveOrRest(t *testing.T) {
	simulate(t, daily+"fail_closed", 2, 2, func(m *mesh) {
		admitted := 0
		for i := range 10 {
			admitted += sum(m.run(12, 2, 1))
			m.envoys[0].move(i % 2)
		}
		m.run(330)
		m.within("admitted", admitted, 360, 360)
		m.within("left", int(m.ask(0).Remaining), 640, 640)
		m.within("buckets of an idle Envoy", len(m.envoys[0].buckets), 0, 0)
	})
}

func TestServer_FollowsTheFailModeWithoutTheStore(t *testing.T) {
	const rate = "token_bucket: {rate: 50/s}, fail_mode: "
	for _, c := range []struct {
		fields    string
		low, high int
		refused   failure.Reason
	}{
		{daily + "fail_closed", 1, 1, failure.FailClosed},
		{daily + "fail_open", 1000, 1001, failure.EmergencyLocalLimit},
		{daily + "fail_open, fallback_rate_per_process: 5/s", 255, 305, failure.EmergencyLocalLimit},
		{"limits: [{token_bucket: {rate: 500/s}}, {fixed_window: {limit: 1000, window: 1d}}], fail_mode: fail_open", 1000, 1001, failure.EmergencyLocalLimit},
		{rate + "fail_closed", 1, 1, failure.FailClosed},
		{rate + "fail_open", 2900, 3300, failure.EmergencyLocalLimit},
		{rate + "fail_open, fallback_rate_per_process: 5/s", 255, 305, failure.EmergencyLocalLimit},
	} {
		simulate(t, c.fields, 1, 1, func(m *mesh) {
			m.away.Store(true)
			admitted := sum(m.run(60, 100))
			m.within(c.fields, admitted, c.low, c.high)
			m.within("counted as "+c.refused.String(), m.counted(rlqs.Refused, c.refused), 6000-admitted, 6000-admitted)
			m.away.Store(false)
			if m.run(15); admitted < 1000 {
				m.within(c.fields+", with the store again", sum(m.run(5, 5)), 25, 25)
			}
		})
	}
}

func (m *mesh) counted(what string, reason failure.Reason) int {
	return int(m.replicas[0].Stats().Counts[rlqs.Count{Domain: "mesh", EndpointID: "search", What: what, Reason: reason}])
}

func (m *mesh) hasProblem(text string) {
	m.Helper()
	if problems := fmt.Sprint(m.replicas[0].Stats().Problems); !strings.Contains(problems, text) {
		m.Errorf("the problems are %s, want %q", problems, text)
	}
}

func TestServer_FindsThePolicy(t *testing.T) {
	simulate(t, "always: admit", 1, 1, func(m *mesh) {
		m.within("always admitted", m.envoys[0].send("acme", 100), 100, 100)
		m.within("blocked by the more specific policy", m.envoys[0].send("abuser", 100), 1, 1)
		m.within("without a policy", m.envoys[0].send("other", 100), 100, 100)
		m.within("unmatched", int(m.unmatched.Load()), 1, 1)
		for _, rate := range []int{50, 20, 100} {
			m.load(fmt.Sprintf("token_bucket: {rate: %d/s}, fail_mode: fail_closed", rate))
			m.run(40, 200)
			m.within("after a change", sum(m.run(20, 200))/20, rate*9/10, rate*11/10)
		}
		m.run(400)
		m.within("still blocked after a rest", m.envoys[0].send("abuser", 1), 0, 0)
	})
}

func TestServer_RefusesWhatNeedsQuestions(t *testing.T) {
	for _, field := range []string{
		"charge: after_response", "charge: always", "quota: true", "min_cost: 2", "running: {limit: 1, for_at_most: 1s}",
		"metadata: {a: b}", "replaces: [blocked]",
	} {
		simulate(t, fast+", "+field, 1, 1, func(m *mesh) {
			m.within(field, sum(m.run(1, 20)), 1, 1)
			m.hasProblem("Policy search of domain mesh has " + field[:5])
		})
	}
}

func TestServer_OnlyCountsInShadowMode(t *testing.T) {
	for fields, refused := range map[string]int{fast: 30_000 - 18_000 - 1500, daily + "fail_closed": 30_000 - 1000} {
		simulate(t, fields+", shadow: true", 1, 1, func(m *mesh) {
			m.within("admitted", sum(m.run(60, 500)), 30_000, 30_000)
			m.within("would be refused", m.counted(rlqs.ShadowRefused, failure.RateLimited), refused-50, refused+50)
		})
	}
}

func TestServer_AShadowPolicyCountsBesideTheEnforcedOne(t *testing.T) {
	const trial = `}, {endpoint_id: trial, descriptor: [{key: tenant, value: acme}, {key: endpoint_id, value: search}],
		fixed_window: {limit: 400, window: 1d}, fail_mode: fail_closed, shadow: true`
	simulate(t, daily+"fail_closed"+trial, 1, 1, func(m *mesh) {
		m.within("admitted", sum(m.run(120, 20)), 1000, 1001)
		m.within("would be refused", int(m.replicas[0].Stats().Counts[rlqs.Count{
			Domain: "mesh", EndpointID: "trial", What: rlqs.ShadowRefused, Reason: failure.RateLimited,
		}]), 599, 601)
	})
}

func TestServer_FollowsOverridesUntilTheyExpire(t *testing.T) {
	for override, want := range map[string][2]int{
		"policy: search, limits: {search: 200}": {200, 800}, "always: deny": {0, 1000}, "always: admit": {1200, 1000},
	} {
		simulate(t, daily+"fail_closed", 1, 1, func(m *mesh) {
			until := time.Now().Add(65 * time.Second).Format(time.RFC3339)
			m.load(daily+"fail_closed", "{when: {tenant: acme}, until: '"+until+"', "+override+"}")
			m.within(override, sum(m.run(60, 20)), want[0], want[0]+1) // The first request of a bucket always passes.
			m.run(15)
			m.within("after "+override, sum(m.run(120, 20)), want[1], want[1])
		})
	}
}

func TestStats_ForgetARemovedPolicy(t *testing.T) {
	simulate(t, daily+"fail_closed", 1, 1, func(m *mesh) {
		m.run(10, 20)
		if len(m.replicas[0].Stats().Counts) == 0 {
			m.Fatal("nothing was counted")
		}
		m.set.Store(new(policy.Set))
		if counts := m.replicas[0].Stats().Counts; len(counts) > 0 {
			m.Errorf("the counts are %v, want none", counts)
		}
	})
}

func TestServer_BoundsTheBucketsOfAnEnvoy(t *testing.T) {
	simulate(t, daily+"fail_open", 1, 1, func(m *mesh) {
		e := m.envoys[0]
		m.within("with a long id", e.send(strings.Repeat("a", 2000), 5), 1, 1)
		for i := range 6000 {
			e.buckets[fmt.Sprint("a", i)] = &tokens{allowed: 1, reported: time.Now()}
		}
		m.run(6)
		m.within("buckets with a quota", m.replicas[0].Stats().Assigned[0].Buckets, 5000, 5000)
		m.within("beyond the bound", e.send("acme", 5), 1, 1)
		m.hasProblem("too many buckets")
		m.run(15)
		m.within("buckets when they are idle", len(e.buckets), 0, 1) // The last one may have found room.
		m.within("with room again", e.send("acme", 5), 5, 5)
	})
}

func TestServer_ReportsTooManyEnvoysForItsMemory(t *testing.T) {
	simulate(t, fast, 1, 110, func(m *mesh) {
		m.steady(3, 100, 100, nil)
		m.within("problems with 100 Envoys", len(m.replicas[0].Stats().Problems), 0, 0)
		m.steady(3, 110, 110, nil)
		m.hasProblem("memory limit")
	})
}

// Whatever one Envoy sends, the server does not panic, and its answers can be read.
func FuzzServer(f *testing.F) {
	const id = "\x0a\x26\x0a\x15\x0a\x0bendpoint_id\x12\x06search\x0a\x0d\x0a\x06tenant\x12\x03a"
	f.Add([]byte("\x0a\x04mesh\x12\x2a"+id+"\xff\xfe\x18\x01"), true)
	f.Add([]byte("\x0a\x04mesh\x12\x33"+id+"bc\x18\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"), false)
	f.Add([]byte("\x0a\x04mesh\x12\x00\x12\x01\xff"), true)
	f.Fuzz(func(t *testing.T, message []byte, paced bool) {
		simulate(t, map[bool]string{true: fast, false: daily + "fail_closed"}[paced], 1, 2, func(m *mesh) {
			m.envoys[0].write(message)
			m.envoys[0].write(message)
			m.within("of another Envoy", m.envoys[1].send("another tenant", 5), 5, 5)
		})
	})
}
