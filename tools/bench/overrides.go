package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/internal/tools/load"
)

// Columns of the tables of overrides.
const (
	startTime   = "start, s"
	reloadTime  = "all files change, s"
	reloadCPU   = "the same, CPU s"
	smallChange = "a policy changes, s"
	refusal     = "rejection, s"
	keptMemory  = "kept, MiB"
	peakMemory  = "peak, MiB"
	peakRSS     = "with the binary, MiB"
)

// overflow is a number of overrides that does not fit into the memory limit.
const overflow = 500_000

// exportShape is how an exporter writes overrides.
type exportShape struct {
	isJSON bool
	files  int
}

func (s exportShape) String() string {
	format := "YAML"
	if s.isJSON {
		format = "JSON"
	}
	if s.files == 1 {
		return format + ", one file"
	}
	return fmt.Sprintf("%s, %d files", format, s.files)
}

// write writes overrides for the tenants of the load and others, each with a number of its own from base on.
func (s exportShape) write(dir string, count, base int) error {
	head, item, separator, tail := "overrides:\n", "- {policy: one, when: {tenant: %s}, limits: {one: %d}}", "\n", "\n"
	if s.isJSON {
		head, item, separator, tail = `{"overrides":[`, `{"policy":"one","when":{"tenant":%q},"limits":{"one":%d}}`, ",", "]}"
	}
	for file := range s.files {
		var items [][]byte
		for i := file; i < count; i += s.files {
			tenant := fmt.Sprintf("%036x", i) // as long as a UUID
			if i < manyKeys {
				tenant = fmt.Sprint("t", i)
			}
			items = append(items, fmt.Appendf(nil, item, tenant, base+i))
		}
		text := head + string(bytes.Join(items, []byte(separator))) + tail
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("tenants-%d.yaml", file)), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// overrides measures loads and reloads under the memory limit that the service sets in the chart's 256 MiB.
func (b *bench) overrides(ctx context.Context) (string, error) {
	most := cmp.Or(b.mostOverrides, 200_000)
	dir, err := os.MkdirTemp(b.dir, "redis")
	if err != nil {
		return "", err
	}
	redis, err := lab.StartStandalone(ctx, lab.Config{Dir: dir})
	if err != nil {
		return "", err
	}
	defer redis.Close()
	var full, quarter, growth, latency rows
	for range b.rounds {
		for _, shape := range []exportShape{{false, 1}, {false, 10}, {true, 1}, {true, 10}} {
			name := shape.String()
			small := overrideRun{bench: b, redis: redis.URL(), shape: shape}
			large := small
			small.count, small.figures, small.latency = most/4, quarter.row(name), &rows{}
			large.count, large.figures, large.latency = most, full.row(name), &latency
			if err := errors.Join(small.measure(ctx), large.measure(ctx)); err != nil {
				return "", fmt.Errorf("%s: %w", name, err)
			}
			for column, values := range large.figures {
				if i := len(values) - 1; small.figures[column][i] > 0 {
					growth.row(name).add(column, values[i]/small.figures[column][i])
				}
			}
		}
	}
	return fmt.Sprintf("%d overrides:\n\n%s\nDivided by the same with %d, where 4 is linear:\n\n%s\n"+
		"Decisions at %d requests/s:\n\n%s", most,
		full.table(startTime, reloadTime, reloadCPU, smallChange, refusal, keptMemory, peakMemory, peakRSS),
		most/4, growth.table(reloadTime, reloadCPU, keptMemory), reloadRate, latency.table(p50, p99, worst, decided)), nil
}

// reloadRate is the number of requests per second during reloads.
const reloadRate = 200

// overrideRun is one process with one export.
type overrideRun struct {
	*bench
	redis   string
	shape   exportShape
	count   int
	figures figures
	latency *rows

	work    string // has the directories of exports, and the link to one of them that the service reads
	service *lab.Service
	process procfs.Proc
}

func (r *overrideRun) measure(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	if r.work, err = os.MkdirTemp(r.dir, "overrides"); err != nil {
		return err
	}
	defer os.RemoveAll(r.work)
	if err := r.start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.service.Kill()) }()
	if r.process, err = procfs.NewProc(r.service.PID()); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{r.rest, r.changeAll, r.changePolicy, r.overfill} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	status, err := r.process.NewStatus()
	r.figures.add(peakMemory, float64(status.VmHWM-status.RssFile)/(1<<20))
	r.figures.add(peakRSS, float64(status.VmHWM)/(1<<20))
	return err
}

// stage writes an export, and returns a function that makes all of its files current at once.
func (r *overrideRun) stage(count, base int) (publish func() error, err error) {
	dir, err := os.MkdirTemp(r.work, "export")
	if err != nil {
		return nil, err
	}
	link := filepath.Join(r.work, "next")
	publish = func() error { return os.Rename(link, filepath.Join(r.work, "current")) }
	return publish, errors.Join(r.shape.write(dir, count, base), os.Symlink(dir, link))
}

func (r *overrideRun) start(ctx context.Context) error {
	publish, err := r.stage(r.count, 10_000)
	if err != nil {
		return err
	}
	if err := publish(); err != nil {
		return err
	}
	began := time.Now()
	r.service, err = lab.StartService(ctx, lab.ServiceConfig{
		Program: r.binary, Policies: policies, Dir: r.work, Env: []string{"GOMEMLIMIT=230MiB"},
		Flags: []string{"--policies", filepath.Join(r.work, "current"), "--redis", r.redis},
	})
	r.figures.add(startTime, time.Since(began).Seconds())
	return err
}

// rest measures the service without a reload.
func (r *overrideRun) rest(ctx context.Context) error {
	status, err := r.process.NewStatus()
	if err != nil {
		return err
	}
	r.figures.add(keptMemory, float64(status.RssAnon)/(1<<20))
	return r.decide(ctx, "without a reload", r.duration)
}

// decide sends requests for a time, or until ctx ends.
func (r *overrideRun) decide(ctx context.Context, row string, duration time.Duration) error {
	report, err := load.Run(ctx, load.Config{
		Target: r.service.GRPC, Domain: "bench", Descriptors: oneLimit.descriptors(inMemory), Keys: manyKeys,
		Rate: reloadRate, Duration: duration, PIDs: []int{r.service.PID()},
	})
	if report.All.Requests == 0 {
		return errors.Join(errors.New("no request was decided"), err)
	}
	record(r.latency.row(row), report)
	return nil
}

func (r *overrideRun) changeAll(ctx context.Context) error {
	publish, err := r.stage(r.count, 20_000)
	if err != nil {
		return err
	}
	before, err := r.process.Stat()
	if err != nil {
		return err
	}
	reloading, stop := context.WithCancel(ctx)
	decided := make(chan error)
	go func() { decided <- r.decide(reloading, "while all files change: "+r.shape.String(), time.Hour) }()
	err = r.time(ctx, reloadTime, publish)
	stop()
	after, statErr := r.process.Stat()
	r.figures.add(reloadCPU, after.CPUTime()-before.CPUTime())
	return errors.Join(err, statErr, <-decided)
}

func (r *overrideRun) changePolicy(ctx context.Context) error {
	return r.time(ctx, smallChange, func() error {
		text := strings.Replace(policies, "limit: 6000", "limit: 7000", 1)
		return os.WriteFile(filepath.Join(r.work, "policies.yaml"), []byte(text), 0o600)
	})
}

func (r *overrideRun) overfill(ctx context.Context) error {
	publish, err := r.stage(overflow, 30_000)
	if err != nil {
		return err
	}
	return r.time(ctx, refusal, publish)
}

// policyStatus is a part of /policies.
type policyStatus struct {
	Version   string `json:"version"`
	LastError string `json:"last_error"`
}

func (r *overrideRun) status(ctx context.Context) (s policyStatus, err error) {
	page, err := lab.Get(ctx, http.DefaultClient, "http://"+r.service.Admin+"/policies")
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal(page, &s)
}

// time measures how long it takes from a change of the files until the service has accepted or refused it.
func (r *overrideRun) time(ctx context.Context, column string, change func() error) error {
	before, err := r.status(ctx)
	if err != nil {
		return err
	}
	began, now := time.Now(), before
	if err := change(); err != nil {
		return err
	}
	err = lab.Await(ctx, column, func(ctx context.Context) (err error) {
		time.Sleep(40 * time.Millisecond) // More frequent questions would show in the CPU time.
		if now, err = r.status(ctx); err == nil && now == before {
			return errors.New("no change")
		}
		return err
	})
	r.figures.add(column, time.Since(began).Seconds())
	isRefused := strings.Contains(now.LastError, "memory limit") && now.Version == before.Version
	if err == nil && (column == refusal && !isRefused || column != refusal && now.LastError != "") {
		return fmt.Errorf("%s: the status is %+v", column, now)
	}
	return err
}
