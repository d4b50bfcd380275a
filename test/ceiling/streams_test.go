package ceiling_test

import (
	"strconv"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// stream is requests from ever new clients. Each is covered by one of its sets of policies, which no other stream has.
type stream struct {
	name string
	// load is a share of the capacity of Redis.
	load float64
	// keys is the number of policies in a set.
	keys, sets int
}

// cost returns how many buckets a request has in Redis. A Cluster can decide it without its second keys, so more than
// the capacity can be decided.
func (f *fleet) cost(s stream) int {
	if f.isDropIn {
		return 2 * s.keys
	}
	return s.keys
}

// mix sends streams together, and returns the outcome of the first. Its share of decided requests is that of all.
func (f *fleet) mix(length time.Duration, streams ...stream) *outcome {
	first, before := newOutcome(), f.decidedBuckets.Load()
	rateOf := func(s stream) float64 { return s.load * f.bucketsPerSecond() / float64(f.cost(s)) }
	var rate float64
	for _, s := range streams {
		rate += rateOf(s)
	}
	for began := time.Now(); time.Since(began) < length; {
		i := 0
		for rest := f.random.Float64() * rate; i < len(streams)-1 && rest > rateOf(streams[i]); i++ {
			rest -= rateOf(streams[i])
		}
		if i == 0 {
			f.sendOf(streams[i], first)
		} else {
			f.sendOf(streams[i], nil)
		}
		time.Sleep(time.Duration(f.random.ExpFloat64() / rate * float64(time.Second)))
	}
	first.decided = float64(f.decidedBuckets.Load()-before) / length.Seconds() / f.bucketsPerSecond()
	return first
}

// sendOf sends one request of a stream. The outcome can be nil.
func (f *fleet) sendOf(s stream, o *outcome) {
	r, charges, sent := f.pick(), f.chargesOf(s), time.Now()
	f.requests.Go(func() {
		d := f.decide(r, charges...)
		if d.Cause == failure.CauseNone {
			f.decidedBuckets.Add(int64(f.cost(s)))
		}
		if o != nil {
			o.note(d, time.Since(sent))
		}
	})
}

// chargesOf gives each request its own copies of the endpoints, as rules with detailed_metric do.
func (f *fleet) chargesOf(s stream) []limit.Charge {
	client, set := strconv.Itoa(f.random.Int()), f.random.IntN(s.sets)
	charges := make([]limit.Charge, s.keys)
	for i := range charges {
		id := s.name + strconv.Itoa(set*s.keys+i)
		if i == 2 {
			id = "all" // A limit by address covers all requests.
		}
		b := limit.Bucket{Key: id + ":" + client, Limits: hourly, Endpoint: &limit.Endpoint{Domain: "shop", ID: id, FailMode: f.mode}}
		if f.isDropIn {
			b.MirrorKey = "second:" + b.Key
		}
		charges[i] = b.Spend(1, 1, limit.IfAdmitted)
	}
	return charges
}
