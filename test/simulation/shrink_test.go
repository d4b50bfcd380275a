package simulation

import (
	"reflect"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// shrinker removes from a scenario whatever a finding does not need.
type shrinker struct {
	scenario
	// fails plays a scenario, and tells whether it has the finding.
	fails func(scenario) bool
	// plays is how many more scenarios may be tried.
	plays int
}

// shrink returns the smallest scenario that it finds to fail.
func shrink(s scenario, user int, fails func(scenario) bool) scenario {
	k := &shrinker{scenario: s, fails: fails, plays: 400}
	k.try(func(s *scenario) {
		s.Requests = slices.DeleteFunc(s.Requests, func(q world.Request) bool { return q.User != user })
	})
	for before := (scenario{}); !reflect.DeepEqual(before, k.scenario); {
		before = k.scenario
		k.removeRequests()
		k.simplifySetup()
		for i := range k.Policies {
			k.simplifyPolicy(i)
		}
		k.simplifyRequests(func(q *world.Request) { q.HangsUp = 0 })
		k.simplifyRequests(func(q *world.Request) { q.LosesEnd = false })
		k.simplifyRequests(func(q *world.Request) { q.Path = "/a" })
		k.simplifyRequests(func(q *world.Request) { q.Tokens = 0 })
		k.simplifyRequests(func(q *world.Request) { q.Runs = ms })
		k.simplifyRequests(func(q *world.Request) { q.At, q.Runs = q.At.Round(10*ms), q.Runs.Round(10*ms) })
	}
	return k.scenario
}

// try keeps a change if the finding stays.
func (k *shrinker) try(change func(*scenario)) {
	s := k.clone()
	if change(&s); k.plays == 0 || reflect.DeepEqual(s, k.scenario) {
		return
	}
	if k.plays--; k.fails(s) {
		k.scenario = s
	}
}

func (k *shrinker) removeRequests() {
	for n := (len(k.Requests) + 1) / 2; n > 0; n /= 2 {
		for end := len(k.Requests); end >= n; end -= n {
			k.try(func(s *scenario) { s.Requests = slices.Delete(s.Requests, end-n, end) })
		}
	}
}

func (k *shrinker) simplifyRequests(change func(*world.Request)) {
	k.try(func(s *scenario) {
		for i := range s.Requests {
			change(&s.Requests[i])
		}
	})
}

func (k *shrinker) simplifySetup() {
	for i, f := range slices.Backward(k.Faults) {
		if f.Kind != world.ReplicaStop || f.For < longestAwake/2 { // A replica that idles for days is slow to simulate.
			k.try(func(s *scenario) { s.Faults = slices.Delete(s.Faults, i, i+1) })
		}
	}
	for i, e := range slices.Backward(k.Edits) {
		if !slices.ContainsFunc(k.Policies, func(p policy) bool { return p.From == e.At || p.Until == e.At }) {
			k.try(func(s *scenario) { s.Edits = slices.Delete(s.Edits, i, i+1) })
		}
	}
	for i, p := range slices.Backward(k.Policies) {
		if len(k.Policies) > 1 && (i > 0 || !k.HandWritten) { // The first policy gives every request a descriptor.
			k.try(func(s *scenario) {
				s.Policies = slices.Delete(s.Policies, i, i+1)
				s.Edits = slices.DeleteFunc(s.Edits, func(e edit) bool { return e.Policy == p.ID })
			})
		}
	}
	k.try(func(s *scenario) { s.Cache = false })
	if !slices.ContainsFunc(k.Faults, func(f world.Fault) bool { return !isPossible(f.Kind, world.Standalone) }) {
		k.try(func(s *scenario) {
			s.Redis = world.Standalone
			s.Faults = slices.DeleteFunc(s.Faults, func(f world.Fault) bool { return f.Master > 0 })
		})
	}
	k.try(func(s *scenario) {
		s.Replicas = 1
		s.Faults = slices.DeleteFunc(s.Faults, func(f world.Fault) bool { return f.Replica > 0 })
		for i := range s.Requests {
			s.Requests[i].Replica, s.Requests[i].EndReplica = 0, 0
		}
	})
}

func (k *shrinker) simplifyPolicy(i int) {
	for _, change := range []func(*policy){
		func(p *policy) { p.Running, p.ForAtMost = 0, 0 },
		func(p *policy) { p.BlockFor = 0 },
		func(p *policy) { p.Selector, p.ByNetwork, p.IgnoresCase = "", false, false },
		func(p *policy) { p.Status, p.Jitter = 0, 0 },
		func(p *policy) { p.Resets = false },
		func(p *policy) { p.Except, p.Replaces, p.HidesHeaders = "", "", false },
		func(p *policy) { p.ByPages, p.Refunds, p.MinCost, p.MaxCost = false, false, 0, 0 },
		func(p *policy) { p.Charge = "" },
		func(p *policy) { p.Written = "" },
		func(p *policy) { p.PricesFrom = "" },
		func(p *policy) { p.Second = rateLimit{} },
		func(p *policy) { p.FallbackRate = 0 },
		func(p *policy) { p.Quota = false },
		func(p *policy) { p.Shadow = false },
		func(p *policy) { p.MaxDelay = 0 },
		func(p *policy) { p.Algorithm, p.calendar, p.MaxDelay = slidingWindow, calendar{}, 0 },
		func(p *policy) { p.Window, p.calendar, p.MaxDelay = day, calendar{}, 0 },
		func(p *policy) { p.Path, p.ID = "", strings.TrimPrefix(p.ID, teamPrefix) },
	} {
		k.try(func(s *scenario) { change(&s.Policies[i]) })
	}
}
