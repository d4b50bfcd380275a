package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/internal/tools/load"
	"github.com/honestlimit/ratelimit/tools/pages"
)

// Columns of the tables.
const (
	perSecond  = "requests/s"
	envoyCPU   = "Envoy CPU, µs/request"
	serviceCPU = "service CPU, µs/request"
	redisCPU   = "Redis CPU, µs/request"
	bothCPU    = "both"
	totalCPU   = "all three"
	allowed    = "allowed/s"
	mean       = "mean, µs"
	p50        = "p50, ms"
	p99        = "p99, ms"
	worst      = "worst, ms"
	// decided is 100 unless the machine was so busy that the service had to answer without Redis.
	decided = "decided, %"
)

// run sends requests straight to a service, without Envoy: 64 at a time unless cfg has a rate.
func (b *bench) run(ctx context.Context, s *subject, cfg load.Config) (load.Report, error) {
	cfg.Target, cfg.Domain, cfg.Duration = s.addr, "bench", cmp.Or(cfg.Duration, b.duration)
	for _, p := range s.processes() {
		cfg.PIDs = append(cfg.PIDs, p.pid)
	}
	cfg.Drain = 2 * time.Second
	if cfg.Descriptors == nil {
		cfg.Descriptors = oneLimit.descriptors(s.kind)
	}
	report, err := load.Run(ctx, cfg)
	if err != nil {
		return report, fmt.Errorf("%s: %w", s.name, err)
	}
	return report, nil
}

// once starts a service, sends requests to it and stops it. A fault in cfg is that Redis is frozen.
func (b *bench) once(ctx context.Context, k kind, cfg load.Config) (load.Report, error) {
	s, err := b.start(ctx, k)
	if err != nil {
		return load.Report{}, err
	}
	if cfg.Fault != nil {
		cfg.Fault.Begin = func(context.Context) error { return s.redis.Data().Freeze() }
		cfg.Fault.End = func(context.Context) error { return s.redis.Data().Thaw() }
	}
	report, err := b.run(ctx, s, cfg)
	return report, errors.Join(err, s.stop())
}

// record adds what the tables show of a report.
func record(f figures, r load.Report) {
	f.add(perSecond, r.All.RequestsPerSecond)
	f.add(allowed, float64(r.All.Admitted)/r.All.Seconds)
	f.add(p50, 1e3*r.All.Latency.P50)
	f.add(p99, 1e3*r.All.Latency.P99)
	f.add(worst, 1e3*r.All.Latency.Max)
	f.add(decided, 100*float64(r.All.Admitted-r.All.Degraded)/float64(r.All.Requests))
	f.add(serviceCPU, r.CPU[0].MicrosecondsPerRequest)
	if len(r.CPU) > 1 {
		f.add(redisCPU, r.CPU[1].MicrosecondsPerRequest)
		f.add(bothCPU, r.CPU[0].MicrosecondsPerRequest+r.CPU[1].MicrosecondsPerRequest)
	}
}

// inTurns starts the services and fills their keys. Then it measures each once a round. The first round is in the order
// of the table, and the others are shuffled.
func (b *bench) inTurns(ctx context.Context, kinds []kind, w workload, measure func(*subject) error) (err error) {
	var subjects []*subject
	defer func() {
		for _, s := range subjects {
			err = errors.Join(err, s.stop())
		}
	}()
	for _, k := range kinds {
		s, err := b.start(ctx, k)
		if err != nil {
			return err
		}
		subjects = append(subjects, s)
		if _, err := b.run(ctx, s, load.Config{Descriptors: w.descriptors(k), Keys: w.keys}); err != nil {
			return err
		}
	}
	for range b.rounds {
		for _, s := range subjects {
			if err := measure(s); err != nil {
				return err
			}
		}
		rand.Shuffle(len(subjects), func(i, j int) { subjects[i], subjects[j] = subjects[j], subjects[i] })
	}
	return nil
}

// compare returns a table for each workload and each rate. Rate 0 is saturation.
func (b *bench) compare(
	ctx context.Context, kinds []kind, workloads []workload, rates []float64, columns ...string,
) (string, error) {
	var texts []string
	for _, w := range workloads {
		tables := newTables(len(rates), toPeer)
		err := b.inTurns(ctx, kinds, w, func(s *subject) error {
			for i, rate := range rates {
				report, err := b.run(ctx, s, load.Config{
					Descriptors: w.descriptors(s.kind), Keys: w.keys, Rate: rate, Warmup: b.duration / 10,
				})
				if err != nil {
					return err
				}
				record(tables[i].row(s.name), report)
			}
			return nil
		})
		if err != nil {
			return "", err
		}
		for i, rate := range rates {
			at := "saturation"
			if rate > 0 {
				at = digits(rate) + " requests/s"
			}
			texts = append(texts, fmt.Sprintf("%s, at %s:\n\n%s", w.name, at, tables[i].table(columns...)))
		}
	}
	return strings.Join(texts, "\n"), nil
}

// latency offers every service the same load, well below saturation.
func (b *bench) latency(ctx context.Context) (string, error) {
	return b.compare(ctx, b.withPeers(constant, ours), []workload{oneLimit, dailyQuota}, []float64{1000, 5000},
		p50, p99, serviceCPU, redisCPU, bothCPU, decided)
}

// throughput saturates every service.
func (b *bench) throughput(ctx context.Context) (string, error) {
	return b.compare(ctx, b.withPeers(constant, inMemory, ours), []workload{oneLimit, dailyQuota}, []float64{0},
		perSecond, p99, serviceCPU, redisCPU, bothCPU, decided)
}

// hotKey measures the best case of the bucket cache.
func (b *bench) hotKey(ctx context.Context) (string, error) {
	return b.compare(ctx, b.withPeers(ours), []workload{oneHotKey}, []float64{0},
		perSecond, p99, serviceCPU, redisCPU, decided)
}

// outage shows what callers see while Redis is frozen or dead. All requests are fail_closed.
func (b *bench) outage(ctx context.Context) (string, error) {
	r := &rows{}
	answers := map[string]string{}
	kinds := []kind{ours}
	if b.peer != "" {
		kinds = append(kinds, plainPeer)
	}
	for range b.rounds {
		for _, k := range kinds {
			for _, harm := range []struct {
				name string
				do   func(*lab.Node) error
			}{
				{"Redis works", func(*lab.Node) error { return nil }},
				{"Redis is frozen", (*lab.Node).Freeze},
				{"Redis is dead", (*lab.Node).Kill},
			} {
				report, err := b.outageRun(ctx, k, harm.do)
				if err != nil {
					return "", err
				}
				name := k.name + ": " + harm.name
				record(r.row(name), report)
				var parts []string
				for _, a := range report.All.Answers {
					share := 100 * float64(a.Requests) / float64(report.All.Requests)
					parts = append(parts, fmt.Sprintf("%.0f %% %s", share, strings.TrimSpace(a.Answer+" "+a.Reason)))
				}
				answers[name] = strings.Join(parts, ", ")
			}
		}
	}
	text := r.table(perSecond, p50, p99, worst) + "\nAnswers of the last round:\n\n"
	for _, name := range r.names {
		text += "- " + name + ": " + answers[name] + "\n"
	}
	return text, b.picture(ctx, kinds)
}

func (b *bench) outageRun(ctx context.Context, k kind, harm func(*lab.Node) error) (_ load.Report, err error) {
	s, err := b.start(ctx, k)
	if err != nil {
		return load.Report{}, err
	}
	defer func() { err = errors.Join(err, s.stop()) }()
	if _, err := b.run(ctx, s, load.Config{Keys: manyKeys, Duration: b.duration / 5}); err != nil { // opens connections
		return load.Report{}, err
	}
	if err := harm(s.redis.Data()); err != nil {
		return load.Report{}, err
	}
	// The deadline stands for the timeout of Envoy's filter. Nothing else bounds the peer's wait for Redis.
	return b.run(ctx, s, load.Config{Keys: manyKeys, Timeout: 50 * time.Millisecond})
}

// picture draws docs/internals/outage.png, the first thing that readers of README see: how long requests wait
// while Redis hangs for five seconds.
func (b *bench) picture(ctx context.Context, kinds []kind) error {
	const step = 100 * time.Millisecond // a point is the longest wait of the requests that arrived in it
	p := pages.NewPlot("", "seconds; Redis hangs from 2 to 7; calls have no deadline", "longest wait, ms")
	p.Y.Scale, p.Y.Tick.Marker = plot.LogScale{}, plot.LogTicks{Prec: -1}
	for i, k := range kinds {
		var mu sync.Mutex
		var first time.Time
		longest := map[int]float64{}
		_, err := b.once(ctx, k, load.Config{
			Rate: 500, Duration: 10 * time.Second, Keys: 100, Streams: 1000,
			Fault: &load.Fault{At: 2 * time.Second, For: 5 * time.Second},
			OnAnswer: func(o load.Observation) {
				mu.Lock()
				defer mu.Unlock()
				if first.IsZero() {
					first = o.Due
				}
				i := int(o.Due.Sub(first) / step)
				longest[i] = max(longest[i], 1e3*o.Answered.Sub(o.Due).Seconds())
			},
		})
		if err != nil {
			return err
		}
		var line plotter.XYs
		for i := range int(10 * time.Second / step) {
			if ms, ok := longest[i]; ok {
				line = append(line, plotter.XY{X: float64(i) * step.Seconds(), Y: ms})
			}
		}
		if err := pages.AddLine(p, i, strings.TrimSuffix(k.name, ", Redis"), line, 4.5); err != nil {
			return err
		}
	}
	return pages.WritePlot(filepath.Join(b.root, "docs", "internals", "outage.png"), 16, 6, p)
}

// freeze stops Redis for 100 ms under a steady load. While Redis will sleep for longer than the budget of 20 ms, no
// service who asks it can answer in time: these requests are unavoidably lost.
func (b *bench) freeze(ctx context.Context) (string, error) {
	const rate, budget = 10_000, 0.020
	r := &rows{}
	f := r.row("100 ms without Redis")
	for range b.rounds {
		report, err := b.once(ctx, ours, load.Config{
			Rate: rate, Keys: manyKeys, Warmup: time.Second, Duration: 2 * time.Second,
			Fault: &load.Fault{At: 500 * time.Millisecond, For: 100 * time.Millisecond},
		})
		if err == nil && report.Fault == nil {
			err = errors.New("the fault did not begin")
		}
		if err != nil {
			return "", err
		}
		lost := float64(report.All.Errors + report.All.Degraded + report.All.Unanswered + report.NotOffered)
		unavoidable := rate * max(0, report.Fault.Ended-report.Fault.Began-budget)
		f.add("requests not decided by Redis", lost)
		f.add("of them unavoidable", unavoidable)
		f.add("ratio", lost/max(1, unavoidable))
		f.add("normal again after, ms", 1e3*report.Fault.Settled)
		f.add(worst, 1e3*report.All.Latency.Max)
	}
	return r.table("requests not decided by Redis", "of them unavoidable", "ratio", "normal again after, ms", worst), nil
}

// hotKeyOverLimit sends as many requests as possible to a bucket that admits 100 a second.
func (b *bench) hotKeyOverLimit(ctx context.Context) (string, error) {
	without := kind{name: "with --no-bucket-cache", redis: true, settings: []string{"--no-bucket-cache"}}
	return b.compare(ctx, []kind{ours, without}, []workload{overLimit}, []float64{0},
		allowed, perSecond, p99, serviceCPU, redisCPU)
}
