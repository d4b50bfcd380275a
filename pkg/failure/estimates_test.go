package failure_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// outage is service replicas without a store, behind a proxy that sends each call to a random one.
type outage struct {
	t      *testing.T
	guards []*failure.Guard
	random *rand.Rand
}

func newOutage(t *testing.T, replicas int) *outage {
	o := &outage{t: t, random: rand.New(rand.NewPCG(1, 2))}
	for range replicas {
		down := storeFunc(func(c *failure.Call) { c.Refuse(failure.CauseDial) })
		g, err := failure.NewGuard(down, nil, emergency.New(), failure.GuardConfig{})
		if err != nil {
			t.Fatal(err)
		}
		o.guards = append(o.guards, g)
	}
	return o
}

func (o *outage) execute(p *failure.Plan) bool {
	return o.guards[o.random.IntN(len(o.guards))].Execute(o.t.Context(), p).Allowed
}

var failures = limit.Bucket{Key: "login", Limits: []limit.Limit{limit.NewSlidingWindow(5, time.Hour)}, Endpoint: open}

// start returns a function that ends the request without a failure, or nil if the request is denied.
func (o *outage) start(slots ...limit.Charge) (end func()) {
	var check, ending failure.Plan
	op := check.Add(failures.Spend(1, 1, limit.IfAdmitted))
	op.IsEstimate, op.Reservation = true, failure.Reservation{Tokens: 1, Lifetime: time.Minute}
	for _, c := range slots {
		check.Add(c)
		ending.Add(c.Inverse())
	}
	if !o.execute(&check) {
		return nil
	}
	ending.Add(failures.Refund(0)).Reservation = op.Reservation
	return func() { o.execute(&ending) }
}

func TestOutage_OtherRequestsGainNoGuesses(t *testing.T) {
	for replicas, want := range map[int]int{1: 5, 2: 40, 3: 60} {
		synctest.Test(t, func(t *testing.T) {
			o, guesses := newOutage(t, replicas), 0
			for range 500 {
				for range 2 {
					if end := o.start(); end != nil {
						end()
					}
				}
				if o.start() != nil {
					guesses++
				}
			}
			if guesses != want {
				t.Errorf("%d replicas let %d guesses run, want %d", replicas, guesses, want)
			}
		})
	}
}

// docs/internals/rare-cases.md has these numbers.
func TestOutage_RarelyDeniesASequentialClient(t *testing.T) {
	for _, c := range []struct {
		replicas, perSecond int
		mostInPercent       float64
	}{{1, 100, 0}, {2, 1, 0.1}, {2, 10, 2}, {3, 10, 2.5}, {2, 100, 4}, {10, 100, 6}} {
		synctest.Test(t, func(t *testing.T) {
			const requests = 30_000
			o, denied := newOutage(t, c.replicas), 0
			for range requests {
				if end := o.start(); end != nil {
					end()
				} else {
					denied++
				}
				time.Sleep(time.Second / time.Duration(c.perSecond))
			}
			percent := 100 * float64(denied) / requests
			t.Logf("%d replicas, %d requests per second: %.2f %% are denied", c.replicas, c.perSecond, percent)
			if percent > c.mostInPercent {
				t.Errorf("want at most %v %%", c.mostInPercent)
			}
		})
	}
}

func TestOutage_AnEstimateFreesNoSlot(t *testing.T) {
	running := limit.Bucket{
		Key: failures.Key + ":running", Endpoint: open,
		Limits: []limit.Limit{{Algorithm: limit.Running, Capacity: 3, Period: 600 * limit.Micro}},
	}
	o := newOutage(t, 1)
	var ends []func()
	for range 10 {
		for end := o.start(running.Acquire(1)); end != nil; end = o.start(running.Acquire(1)) {
			ends = append(ends, end)
		}
		if len(ends) != 3 {
			t.Fatalf("%d requests run, want 3", len(ends))
		}
		ends[0]()
		ends = ends[1:]
	}
}

// Each case has two quotas. One request uses up the first for 30 s, and its estimate is still running in the second.
func TestOutage_QuotasWaitOnlyForUsage(t *testing.T) {
	rated := &limit.Endpoint{ID: "rated", FailMode: limit.FailOpen}
	rated.Fallback = limit.Rate{Micro: limit.Micro, Period: 30 * limit.Micro}
	spend := func(key string, tokens int64, window time.Duration, e *limit.Endpoint) limit.Charge {
		b := limit.Bucket{Key: key, Limits: []limit.Limit{limit.NewSlidingWindow(tokens, window)}, Endpoint: e}
		return b.Spend(1, 1, limit.IfAdmitted)
	}
	for name, c := range map[string]struct {
		first  *limit.Endpoint
		second int64         // its limit
		other  time.Duration // the window of a limit that is no quota
		want   time.Duration
	}{
		"the estimate can end soon": {open, 1, time.Millisecond, time.Second},
		"another limit is used up":  {open, 1, 10 * time.Second, 10 * time.Second},
		"a fallback rate denies":    {rated, 2, time.Millisecond, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fallback := emergency.New()
				fallback.Configure([]*limit.Endpoint{open, rated})
				down := storeFunc(func(c *failure.Call) { c.Refuse(failure.CauseDial) })
				g, err := failure.NewGuard(down, nil, fallback, failure.GuardConfig{})
				if err != nil {
					t.Fatal(err)
				}
				ask := func() failure.Decision {
					var p failure.Plan
					p.Add(spend("first", 1, 30*time.Second, c.first)).Quota = true
					p.Add(spend("other", 1, c.other, open))
					op := p.Add(spend("second", c.second, time.Hour, open))
					op.Quota, op.IsEstimate = true, true
					op.Reservation = failure.Reservation{Tokens: 1, Lifetime: time.Minute}
					return g.Execute(t.Context(), &p)
				}
				ask()
				time.Sleep(10 * time.Millisecond)
				if d := ask(); d.Allowed || d.RetryAfter.Round(time.Second) != c.want {
					t.Errorf("got %+v, want a wait of %v", d, c.want)
				}
			})
		})
	}
}

func TestOutage_RunningRequestsCountByTheirOwnEstimates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOutage(t, 1)
		budget := limit.Bucket{Key: "chat", Limits: []limit.Limit{limit.NewSlidingWindow(100, time.Hour)}, Endpoint: open}
		var started []failure.Reservation
		start := func(estimate int64, want bool) {
			t.Helper()
			var check failure.Plan
			op := check.Add(budget.Spend(1, estimate, limit.IfAdmitted))
			op.IsEstimate, op.Reservation = true, failure.Reservation{Tokens: estimate, Lifetime: time.Minute}
			if got := o.execute(&check); got != want {
				t.Fatalf("an estimate of %d is allowed: %v", estimate, got)
			}
			started = append(started, op.Reservation)
		}
		start(10, true)
		start(10, true)
		start(80, true)
		start(10, false)
		var ending failure.Plan
		ending.Add(budget.Refund(0)).Reservation = started[2]
		o.execute(&ending)
		start(81, false)
		start(80, true)
	})
}
