package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/server"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/internal/usage"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

type bucketCmd struct {
	redisFlags
	descriptorFlags

	Limit string `env:"-" placeholder:"RATE" help:"The rate limit override that Envoy sends with the descriptor, like 100/h."`
	JSON  bool   `name:"json" env:"-" help:"Print JSON, as the HTTP API does for one descriptor."`
	Reset bool   `env:"-" help:"Reset the bucket to full and clear its debt."`
}

// Help implements kong.HelpProvider.
func (bucketCmd) Help() string {
	return `Shows the bucket that a descriptor charges: for each limit what is left, what is owed, and when there is more.
For a concurrency limit, it shows the number of requests in flight and the age of the oldest.
--reset refills the bucket, for example for a customer who was locked out by accident. A running service
notices within a second.

  ratelimit bucket --policies policies/ --redis redis://redis:6379 --domain mesh endpoint_id=search api_key=k1
  ratelimit bucket --policies policies/ --redis redis://redis:6379 --domain mesh endpoint_id=search api_key=k1 --reset
  ratelimit bucket --policies policies/ --redis redis://redis:6379 --domain mesh api_key=k1 --limit 100/h --json`
}

// Run shows the bucket, or makes it new.
func (c *bucketCmd) Run(s *streams, env environment) error {
	redis, err := c.deployment(env)
	if c.Redis == "" {
		err = errors.New("--redis: is missing")
	}
	descriptor, descriptorErr := describe.ParseDescriptor(c.Entries)
	override, limitErr := usage.ParseLimit(c.Limit)
	if limitErr != nil {
		limitErr = fmt.Errorf("--limit: %w", limitErr)
	}
	if err := errors.Join(err, descriptorErr, limitErr); err != nil {
		return &usageError{command: "bucket", err: err}
	}
	domain, err := c.load(s)
	if err != nil {
		return err
	}
	matches, err := evaluator.LookupDescriptor(domain, domain.Name(),
		evaluator.Descriptor{Entries: descriptor, Override: override})
	if err != nil {
		return err
	}
	if len(matches) == 0 {
		return describe.ErrUnmatched
	}
	if m := matches[0]; len(matches) == 1 && len(m.Buckets()) == 0 && m.Listed() == "" && !c.JSON {
		return fmt.Errorf("%s allows every request, so it has no buckets", m.Policy.Endpoint.ID)
	}
	found, err := c.read(redis, matches)
	if err != nil {
		return err
	}
	if c.JSON {
		encoder := json.NewEncoder(s.out)
		encoder.SetIndent("", "  ")
		return encoder.Encode(found)
	}
	return writeUsage(s.out, redis.KeyPrefix, found)
}

// read returns the usage, after the reset if one is wanted. It waits until the store is connected.
func (c *bucketCmd) read(redis server.Deployment, matches []evaluator.Rule) (usage.Descriptor, error) {
	store, stop, err := server.OpenStore(server.StoreConfig{
		Redis: redis, Connections: 1, Budget: time.Second, NoCache: true, Breaker: failure.BreakerConfig{NoEarlyEnd: true},
	})
	if err != nil {
		return usage.Descriptor{}, fmt.Errorf("--redis: %w", err)
	}
	defer stop()
	var resets []limit.Charge
	if c.Reset {
		for _, m := range matches {
			for _, bucket := range m.Buckets() {
				resets = append(resets, bucket.Reset())
			}
			if block := m.Block(); block.Key != "" {
				resets = append(resets, block.Reset())
			}
		}
	}
	const timeout, pause = 5 * time.Second, 20 * time.Millisecond
	reader := usage.Reader{Store: store, Timeout: timeout}
	for start := time.Now(); ; time.Sleep(pause) {
		var found []usage.Descriptor
		_, cause := reader.Submit(context.Background(), resets)
		if cause == failure.CauseNone {
			resets = nil
			found, cause = reader.Read(context.Background(), matches)
		}
		switch {
		case cause == failure.CauseNone:
			return found[0], nil
		case time.Since(start) > timeout:
			return usage.Descriptor{}, fmt.Errorf("%s cannot be queried: %s", store.Name, store.LastError(cause))
		}
	}
}

// writeUsage prints the key and a table for each bucket.
func writeUsage(out io.Writer, keyPrefix string, found usage.Descriptor) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, p := range found.Policies {
		for i, l := range p.Limits {
			if l.Definition.Algorithm == limit.Running {
				running, oldest := l.Limit-l.Remaining+l.Debt, time.Duration(0)
				if running > 0 {
					oldest = l.Definition.Window() - l.Reset // which is when it no longer counts
				}
				fmt.Fprintf(table, "%s%s\nLIMIT\tRUNNING\tOLDEST\n%s\t%d\t%v\n", keyPrefix, l.Key,
					describe.Limit(l.Definition), running, oldest.Round(time.Millisecond))
				continue
			}
			if i == 0 {
				fmt.Fprintf(table, "%s%s\nLIMIT\tLEFT\tOWED\tMORE IN\n", keyPrefix, l.Key)
			}
			fmt.Fprintf(table, "%s\t%d of %d\t%d\t%v\n", describe.Limit(l.Definition), l.Remaining, l.Limit, l.Debt,
				l.Reset.Round(time.Millisecond))
		}
		if p.BlockedSeconds > 0 {
			left := time.Duration(p.BlockedSeconds) * time.Second
			fmt.Fprintf(table, "%s: blocked for another %v. --reset ends that\n", p.ID, left)
		}
		if p.Always != "" {
			fmt.Fprintf(table, "%s: %s, regardless of usage\n", p.ID, describe.Always(p.Always))
		}
	}
	return table.Flush()
}
