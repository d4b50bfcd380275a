package main

import (
	"errors"
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/server"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

type bucketCmd struct {
	redisFlags
	descriptorFlags

	Reset bool `env:"-" help:"Make the bucket new: full, and without debt."`
}

// Help implements kong.HelpProvider.
func (bucketCmd) Help() string {
	return `Shows the bucket that a descriptor charges: for each limit what is left, what is owed, and when there is more.
If requests are limited that run at once, it shows how many run, and for how long the oldest has.
With --reset it makes the bucket new, for example for a customer who was locked out by a mistake. A running service
notices within a second.

  ratelimit bucket --policies policies/ --redis redis://redis:6379 --domain mesh endpoint_id=search api_key=k1
  ratelimit bucket --policies policies/ --redis redis://redis:6379 --domain mesh endpoint_id=search api_key=k1 --reset`
}

// Run shows the bucket, or makes it new.
func (c *bucketCmd) Run(s *streams, env environment) error {
	redis, err := c.deployment(env)
	if c.Redis == "" {
		err = errors.New("--redis: is missing")
	}
	descriptor, descriptorErr := describe.ParseDescriptor(c.Entries)
	if err := errors.Join(err, descriptorErr); err != nil {
		return &usageError{command: "bucket", err: err}
	}
	domain, err := c.load()
	if err != nil {
		return err
	}
	matches := evaluator.Lookup(domain, descriptor)
	var buckets []limit.Bucket
	for _, m := range matches {
		buckets = append(buckets, m.Buckets()...)
	}
	switch {
	case len(matches) == 0:
		return describe.ErrUnmatched
	case len(buckets) == 0:
		return fmt.Errorf("%s admits every request, so it has no buckets", matches[0].Policy.Endpoint.ID)
	}
	store, stop, err := server.OpenStore(server.StoreConfig{
		Redis: redis, Connections: 1, Budget: time.Second, NoCache: true, Breaker: failure.BreakerConfig{NoEarlyEnd: true},
	})
	if err != nil {
		return fmt.Errorf("--redis: %w", err)
	}
	defer stop()
	for _, bucket := range buckets {
		if c.Reset {
			if _, err := decide(store, bucket.Reset()); err != nil {
				return err
			}
		}
		fmt.Fprintf(s.out, "%s%s\n", redis.KeyPrefix, bucket.Key)
		if err := writeLimits(store, s, bucket); err != nil {
			return err
		}
	}
	return nil
}

func writeLimits(s server.Store, out *streams, bucket limit.Bucket) error {
	table := tabwriter.NewWriter(out.out, 0, 0, 2, ' ', 0)
	if l := bucket.Limits[0]; l.Algorithm == limit.Running {
		r, err := decide(s, bucket.Read(0))
		if err != nil {
			return err
		}
		now, oldest := l.Capacity-r.Remaining, time.Duration(0)
		if now > 0 {
			oldest = l.Window() - r.ResetAfter // which is when it no longer counts
		}
		fmt.Fprintf(table, "LIMIT\tRUNNING\tOLDEST\n%s\t%d\t%v\n", describe.Limit(l), now, oldest.Round(time.Millisecond))
		return table.Flush()
	}
	fmt.Fprintln(table, "LIMIT\tLEFT\tOWED\tMORE IN")
	for i, l := range bucket.Limits {
		r, err := decide(s, bucket.Read(i))
		if err != nil {
			return err
		}
		fmt.Fprintf(table, "%s\t%d of %d\t%d\t%v\n", describe.Limit(l), max(r.Remaining, 0), l.Tokens(), max(-r.Remaining, 0),
			r.ResetAfter.Round(time.Millisecond))
	}
	return table.Flush()
}

// decide has the store decide one charge. It waits until the store is connected.
func decide(s server.Store, c limit.Charge) (limit.Result, error) {
	const timeout, pause = 5 * time.Second, 20 * time.Millisecond
	for start := time.Now(); ; time.Sleep(pause) {
		done := make(chan struct{})
		call := failure.NewPart([]limit.Charge{c}, time.Now().Add(time.Second), func(*failure.Call) { close(done) })
		s.Submit(call)
		<-done
		switch {
		case call.Cause() == failure.CauseNone:
			return call.Results[0], nil
		case time.Since(start) > timeout:
			return limit.Result{}, fmt.Errorf("%s cannot be asked: %s", s.Name, s.LastError(call.Cause()))
		}
	}
}
