package ceiling_test

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

var seed = flag.Uint64("seed", 1, "of the times of the requests, and of their replicas")

const (
	hourlyLimit = 100_000
	// clients is so many that no key is hot enough for prefetched tokens.
	clients = 5000
)

var hourly = []limit.Limit{limit.NewFixedWindow(hourlyLimit, time.Hour)}

// traffic is the part of a fleet that sends requests.
type traffic struct {
	// reportsUsage adds a usage report for one bucket to each request.
	reportsUsage    bool
	hasUsedUpClient bool
	requests        sync.WaitGroup
	decisions       atomic.Int64 // by Redis, and in time
	decidedBuckets  atomic.Int64 // the same for streams
}

// outcome is what became of the requests that were sent in some time. It is complete after fleet.awaitAnswers.
type outcome struct {
	// decided is how many requests have got an answer from Redis during that time, as a share of its capacity.
	decided float64

	mu     sync.Mutex
	causes map[failure.Cause]int
	waits  []time.Duration
	// secondLimits counts the allowed requests of the client that has used up its limit.
	secondLimits int
}

func newOutcome() *outcome { return &outcome{causes: map[failure.Cause]int{}} }

// offer sends requests at random times for so long. The load is a multiple of the capacity of Redis.
func (f *fleet) offer(load float64, length time.Duration) *outcome { return f.ramp(load, load, length) }

// ramp is offer with a load that changes steadily.
func (f *fleet) ramp(from, to float64, length time.Duration) *outcome {
	o, before := newOutcome(), f.decisions.Load()
	for began := time.Now(); time.Since(began) < length; {
		f.send(o)
		load := from + (to-from)*float64(time.Since(began))/float64(length)
		time.Sleep(time.Duration(f.random.ExpFloat64() / (load * capacity(f.policies)) * float64(time.Second)))
	}
	o.decided = float64(f.decisions.Load()-before) / length.Seconds() / capacity(f.policies)
	return o
}

// burst sends requests in one instant.
func (f *fleet) burst(requests int) *outcome {
	o := newOutcome()
	for range requests {
		f.send(o)
	}
	return o
}

func (f *fleet) send(o *outcome) {
	r, client := f.pick(), strconv.Itoa(f.random.IntN(clients))
	f.requests.Go(func() {
		began := time.Now()
		d := f.check(r, client)
		if d.Cause == failure.CauseNone {
			f.decisions.Add(1)
		}
		o.note(d, time.Since(began))
	})
	if f.reportsUsage {
		r := f.pick()
		f.requests.Go(func() { f.decide(r, f.bucket(client, 0).Report(1)) })
	}
	if f.hasUsedUpClient && f.random.IntN(100) == 0 {
		f.requests.Go(func() {
			if f.check(r, usedUp).Allowed {
				o.mu.Lock()
				defer o.mu.Unlock()
				o.secondLimits++
			}
		})
	}
}

// useUpALimit shows each replica a client without room. From then on, that client sends one request for each hundred.
func (f *fleet) useUpALimit() {
	for _, r := range f.all {
		if f.check(r, usedUp).Reason != failure.RateLimited {
			f.Fatal("Redis has not denied the client")
		}
	}
	f.hasUsedUpClient = true
}

func (f *fleet) awaitAnswers() { f.requests.Wait() }

func (f *fleet) bucket(client string, policy int) limit.Bucket {
	return limit.Bucket{Key: client + ":" + strconv.Itoa(policy), Limits: hourly, Endpoint: f.endpoint}
}

func (f *fleet) check(r *replica, client string) failure.Decision {
	charges := make([]limit.Charge, f.policies)
	for i := range charges {
		charges[i] = f.bucket(client, i).Spend(1, 1, limit.IfAdmitted)
	}
	return f.decide(r, charges...)
}

func (f *fleet) decide(r *replica, charges ...limit.Charge) failure.Decision {
	ctx, cancel := context.WithTimeout(context.Background(), f.timeout)
	defer cancel()
	d, _ := storetest.Execute(ctx, r.guard, charges...)
	return d
}

func (o *outcome) note(d failure.Decision, wait time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.causes[d.Cause]++
	o.waits = append(o.waits, wait)
}

// failed returns the share of the requests that have followed their fail mode.
func (o *outcome) failed() float64 {
	return 1 - float64(o.causes[failure.CauseNone])/float64(len(o.waits))
}

// asInAnOutage returns the share of the requests that have met a timeout or an open breaker.
func (o *outcome) asInAnOutage() float64 {
	others := len(o.waits) - o.causes[failure.CauseNone] - o.causes[failure.CauseOverload]
	return float64(others) / float64(len(o.waits))
}

// wait returns a quantile of the times to an answer.
func (o *outcome) wait(quantile float64) time.Duration {
	slices.Sort(o.waits)
	return o.waits[int(quantile*float64(len(o.waits)-1))].Round(time.Microsecond)
}

func (o *outcome) String() string {
	return fmt.Sprintf("%.2f decided, %.1f %% failed, %.1f %% as in an outage, waits of %v and %v (p50, p99)",
		o.decided, 100*o.failed(), 100*o.asInAnOutage(), o.wait(0.5), o.wait(0.99))
}
