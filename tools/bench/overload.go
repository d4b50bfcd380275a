package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"
)

// Columns of the table of overload.
const (
	capacityRate = "capacity, calls/s"
	sentRate     = "sent/s"
	inTimeRate   = "decided in time/s"
	inTimeShare  = "decided in time, % of capacity"
	inTimeWorst  = "worst round, %"
	inTimeBest   = "best round, %"
	normalAfter  = "normal again after, s"
	normalWorst  = "normal again after, worst round"
	// If these two add up to nearly all of their cores, the figures are not about the service.
	generatorBusy = "generator, % of a core"
	redisBusy     = "Redis, % of a core"
)

// overload offers each service more than it can decide. It needs many rounds: if the machine is fast while the
// capacity is measured and slow afterwards, the service gets far more than intended.
func (b *bench) overload(ctx context.Context) (string, error) {
	r := &rows{}
	kinds := b.floodKinds()
	for _, k := range kinds {
		r.row(k.name) // The table keeps this order.
	}
	for range 3 * b.rounds {
		for _, i := range rand.Perm(len(kinds)) {
			k := kinds[i]
			k.env = append(k.env, "GOMAXPROCS=1")
			if err := b.withSubject(ctx, k, func(s *subject) error {
				measure := func() error { return b.overloadOnce(ctx, s, r.row(k.name)) }
				return onOwnCore(s.server.PID(), s.redis.Data().PID(), measure)
			}); err != nil {
				return "", err
			}
		}
	}
	for _, f := range r.by {
		f.add(inTimeWorst, slices.Min(f[inTimeShare]))
		f.add(inTimeBest, slices.Max(f[inTimeShare]))
		f.add(normalWorst, slices.Max(f[normalAfter]))
	}
	fmt.Println(r.table(sentRate, inTimeRate, normalWorst, generatorBusy, redisBusy))
	return r.table(capacityRate, inTimeShare, inTimeWorst, inTimeBest, normalAfter), nil
}

func (b *bench) overloadOnce(ctx context.Context, s *subject, f figures) error {
	const deadline, factor = 50 * time.Millisecond, 1.5
	c, err := dialFrames(ctx, s.addr)
	if err != nil {
		return err
	}
	defer c.close()
	if _, err := capacity(ctx, c, b.duration/8); err != nil { // warm-up
		return err
	}
	rate, err := capacity(ctx, c, b.duration/2)
	if err != nil {
		return err
	}
	duration := b.duration * 3 / 2
	others := []process{{generatorBusy, os.Getpid()}, {redisBusy, s.redis.Data().PID()}}
	cpuBefore, err := cpuTimes(others)
	if err != nil {
		return err
	}
	during, err := c.offer(ctx, deadline, func(p progress) (int, bool) {
		return int(factor * rate * min(p.elapsed, duration).Seconds()), p.elapsed < duration
	})
	if err != nil {
		return err
	}
	cpuAfter, err := cpuTimes(others)
	if err != nil {
		return err
	}
	for column, used := range cpuAfter {
		f.add(column, 100*(used-cpuBefore[column]).Seconds()/during.elapsed.Seconds())
	}
	after, err := c.offer(ctx, deadline, func(p progress) (int, bool) {
		normal := p.elapsed > p.lastLost+deadline+b.duration/4
		return int(rate / 10 * p.elapsed.Seconds()), !normal && p.elapsed < 5*b.duration
	})
	inTime := float64(during.inTime) / duration.Seconds()
	f.add(capacityRate, rate)
	f.add(sentRate, float64(during.sent)/duration.Seconds())
	f.add(inTimeRate, inTime)
	f.add(inTimeShare, 100*inTime/max(1, rate))
	f.add(normalAfter, (during.elapsed - duration + after.lastLost).Seconds()) // The first offer awaited its calls.
	return err
}

// capacity returns the decisions per second in a closed loop.
func capacity(ctx context.Context, c *frameClient, duration time.Duration) (float64, error) {
	const parallel = 256
	p, err := c.offer(ctx, time.Second, func(p progress) (int, bool) { return p.ended + parallel, p.elapsed < duration })
	return float64(p.inTime) / p.elapsed.Seconds(), err
}

// onOwnCore calls measure while one process runs on the first core, and another one and this process on the others.
func onOwnCore(alone, other int, measure func() error) (err error) {
	self, err := procfs.Self()
	if err != nil {
		return err
	}
	status, err := self.NewStatus()
	if err != nil {
		return err
	}
	cores := status.CpusAllowedList
	if len(cores) < 2 {
		return measure()
	}
	defer func() { err = errors.Join(err, pin(os.Getpid(), cores)) }()
	if err := errors.Join(
		pin(alone, cores[:1]), pin(other, cores[1:]), pin(os.Getpid(), cores[1:]),
	); err != nil {
		return err
	}
	return measure()
}

// pin restricts all threads of a process to these cores.
func pin(pid int, cores []uint64) error {
	var list []string
	for _, core := range cores {
		list = append(list, fmt.Sprint(core))
	}
	out, err := exec.Command("taskset", "-a", "-c", "-p", strings.Join(list, ","), fmt.Sprint(pid)).CombinedOutput()
	if err != nil {
		return fmt.Errorf("taskset, of util-linux: %w\n%s", err, out)
	}
	return nil
}
