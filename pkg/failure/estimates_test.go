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

// docs/reference/accuracy.md has these numbers.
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
