package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/tools/pages"
)

// This file measures gRPC calls without Envoy.

// call makes 64 concurrent calls, and adds what the tables show of them. It returns their number.
func (b *bench) call(ctx context.Context, s *subject, w workload, cfg load.Config, f figures) (int, error) {
	cfg.Target, cfg.Domain, cfg.Descriptors, cfg.Keys = s.addr, "bench", w.descriptors(s.kind), w.keys
	cfg.Duration, cfg.Drain = cmp.Or(cfg.Duration, b.duration/2), 2*time.Second
	report, err := load.Run(ctx, cfg)
	record(f, report)
	return int(report.All.Requests), err
}

func record(f figures, r load.Report) {
	f.add(perSecond, r.All.RequestsPerSecond)
	f.add(p50, 1e3*r.All.Latency.P50)
	f.add(p99, 1e3*r.All.Latency.P99)
	f.add(decided, 100*float64(r.All.Admitted-r.All.Degraded)/float64(r.All.Requests))
}

// throughput saturates each service.
func (b *bench) throughput(ctx context.Context) (string, error) {
	t := pages.NewTable("", "ratio", "calls/s", serviceCPU, redisCPU, decided)
	for _, w := range []workload{oneLimit, dailyQuota, oneHotKey} {
		var r rows
		warmUp := func(s *subject) error {
			_, err := b.call(ctx, s, w, load.Config{Duration: b.duration}, figures{})
			return err
		}
		measure := func(s *subject) error {
			f := r.row(s.name)
			return s.recordCPU(f, func() (int, error) { return b.call(ctx, s, w, load.Config{}, f) })
		}
		if err := b.inTurns(ctx, b.withPeer(tunedPeer, ours), 2*b.rounds, warmUp, measure); err != nil {
			return "", fmt.Errorf("%s: %w", w.name, err)
		}
		mine, peer := r.row(ours.name), r.row(tunedPeer.name)
		t.Row(w.name, mine.ratio(peer, perSecond), mine.beside(peer, perSecond),
			mine.beside(peer, serviceCPU), mine.beside(peer, redisCPU), mine.beside(peer, decided))
	}
	return t.String(), nil
}

// outage measures how long callers wait while Redis hangs or is down. The policy fails closed.
func (b *bench) outage(ctx context.Context) (string, error) {
	var r rows
	for range b.rounds {
		for _, k := range b.withPeer(plainPeer, ours) {
			if err := b.outageOnce(ctx, k, (*lab.Node).Freeze, r.row(k.name+": Redis hangs")); err != nil {
				return "", err
			}
			if err := b.outageOnce(ctx, k, (*lab.Node).Kill, r.row(k.name+": Redis is down")); err != nil {
				return "", err
			}
		}
	}
	return r.table(p50, p99), nil
}

func (b *bench) outageOnce(ctx context.Context, k kind, fault func(*lab.Node) error, f figures) error {
	return b.withSubject(ctx, k, func(s *subject) error {
		warmUp := load.Config{Duration: b.duration / 10}
		if _, err := b.call(ctx, s, oneLimit, warmUp, figures{}); err != nil {
			return err
		}
		if err := fault(s.redis.Data()); err != nil {
			return err
		}
		// The deadline stands for the timeout of Envoy's filter. Nothing else bounds the peer's wait for Redis.
		_, err := b.call(ctx, s, oneLimit, load.Config{Timeout: 50 * time.Millisecond}, f)
		return err
	})
}
