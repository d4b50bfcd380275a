package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/internal/telemetry"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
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
	p := domain.Match(descriptor)
	switch {
	case p == nil:
		return describe.ErrUnmatched
	case len(p.Limits) == 0:
		return fmt.Errorf("%s admits every request, so it has no buckets", p.Endpoint.ID)
	}
	store, stop, err := openAlone(redis)
	if err != nil {
		return fmt.Errorf("--redis: %w", err)
	}
	defer stop()
	for _, p := range [...]*policy.Policy{p, p.Running} {
		if p == nil {
			continue
		}
		bucket := limit.Charge{Key: p.BucketKey(descriptor), Limits: p.Limits, Endpoint: &p.Endpoint}
		if c.Reset {
			bucket.Cost = -2 * limit.MaxTokens // more than a bucket can lack and owe, and the end of all that runs
			if _, err := store.decide(bucket); err != nil {
				return err
			}
		}
		fmt.Fprintf(s.out, "%s%s\n", redis.keyPrefix, bucket.Key)
		if err := store.writeLimits(s, p, bucket); err != nil {
			return err
		}
	}
	return nil
}

func (s store) writeLimits(out *streams, p *policy.Policy, bucket limit.Charge) error {
	table := tabwriter.NewWriter(out.out, 0, 0, 2, ' ', 0)
	bucket.Cost = 0
	if p.IsRunning() {
		l := p.Limits[0]
		r, err := s.decide(bucket)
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
	for i, l := range p.Limits {
		bucket.Limits = only(p.Limits, i)
		r, err := s.decide(bucket)
		if err != nil {
			return err
		}
		fmt.Fprintf(table, "%s\t%d of %d\t%d\t%v\n", describe.Limit(l), max(r.Remaining, 0), l.Tokens(), max(-r.Remaining, 0),
			r.ResetAfter.Round(time.Millisecond))
	}
	return table.Flush()
}

// only returns limits with which a store tells about limit i.
func only(limits []limit.Limit, i int) []limit.Limit {
	limits = slices.Clone(limits)
	for j, l := range limits {
		if j != i {
			limits[j] = l.Ignored()
		}
	}
	return limits
}

// openAlone opens the store of a service that answers no requests.
func openAlone(redis deployment) (opened store, stop func(), err error) {
	log, registry := zerolog.Nop(), prometheus.NewRegistry()
	s := &service{
		flags: &serveCmd{RedisConnections: 1, Budget: time.Second}, log: log, registry: registry,
		events: telemetry.NewEvents(log, registry),
	}
	if opened, err = s.openStore(redis); err != nil {
		return store{}, nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var workers sync.WaitGroup
	for _, run := range s.background {
		workers.Go(func() { run(ctx) })
	}
	return opened, func() { cancel(); workers.Wait() }, nil
}

// decide has the store decide one charge. It waits until the store is connected. A cost of 0 changes nothing.
func (s store) decide(c limit.Charge) (limit.Result, error) {
	const timeout, pause = 5 * time.Second, 20 * time.Millisecond
	for start := time.Now(); ; time.Sleep(pause) {
		done := make(chan struct{})
		call := failure.NewPart([]limit.Charge{c}, time.Now().Add(time.Second), func(*failure.Call) { close(done) })
		call.Route.Denied = true
		s.Submit(call)
		<-done
		switch {
		case call.Cause() == failure.CauseNone:
			return call.Results[0], nil
		case time.Since(start) > timeout:
			return limit.Result{}, fmt.Errorf("%s cannot be asked: %s", s.name, s.lastError(call.Cause()))
		}
	}
}

// lastError says what is wrong with Redis, at least the cause.
func (s store) lastError(cause failure.Cause) string {
	var page statePage
	if s.state(&page); page.Redis != nil && page.Redis.LastError.Text != "" {
		return page.Redis.LastError.Text
	}
	return cause.String()
}
