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

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
)

// Columns of the table of overrides.
const (
	startTime   = "start, s"
	reloadTime  = "reload, s"
	smallChange = "a policy changes, s"
	refusal     = "rejection, s"
	keptMemory  = "kept, MiB"
	peakMemory  = "peak, MiB"
)

// overflow is a number of overrides that does not fit into the memory limit.
const overflow = 500_000

// exportFormat is YAML or JSON.
type exportFormat string

// write writes overrides for the tenants of the load and others, each with a number of its own from base on.
func (f exportFormat) write(dir string, count, base int) error {
	head, item, separator, tail := "overrides:\n", "- {policy: one, when: {tenant: %s}, limits: {one: %d}}", "\n", "\n"
	if f == "JSON" {
		head, item, separator, tail = `{"overrides":[`, `{"policy":"one","when":{"tenant":%q},"limits":{"one":%d}}`, ",", "]}"
	}
	var items [][]byte
	for i := range count {
		tenant := fmt.Sprintf("%036x", i) // as long as a UUID
		if i < manyKeys {
			tenant = fmt.Sprint("t", i)
		}
		items = append(items, fmt.Appendf(nil, item, tenant, base+i))
	}
	text := head + string(bytes.Join(items, []byte(separator))) + tail
	return os.WriteFile(filepath.Join(dir, "tenants.yaml"), []byte(text), 0o600)
}

// overrides measures loads and reloads under the memory limit that the service sets in a container of 256 MiB.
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
	var r rows
	for _, format := range []exportFormat{"YAML", "JSON"} {
		run := overrideRun{bench: b, redis: redis.URL(), format: format, count: most, figures: r.row(string(format))}
		if err := run.measure(ctx); err != nil {
			return "", fmt.Errorf("%s: %w", format, err)
		}
	}
	return r.table(startTime, reloadTime, p99, smallChange, refusal, keptMemory, peakMemory), nil
}

// reloadRate is the number of requests per second during reloads.
const reloadRate = 200

// overrideRun is one process with one export.
type overrideRun struct {
	*bench
	redis   string
	format  exportFormat
	count   int
	figures figures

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
	return err
}

// stage writes an export, and returns a function that makes it the current one.
func (r *overrideRun) stage(count, base int) (publish func() error, err error) {
	dir, err := os.MkdirTemp(r.work, "export")
	if err != nil {
		return nil, err
	}
	link := filepath.Join(r.work, "next")
	publish = func() error { return os.Rename(link, filepath.Join(r.work, "current")) }
	return publish, errors.Join(r.format.write(dir, count, base), os.Symlink(dir, link))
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
	return nil
}

// decide sends requests until ctx ends.
func (r *overrideRun) decide(ctx context.Context) error {
	report, err := load.Run(ctx, load.Config{
		Target: r.service.GRPC, Domain: "bench", Descriptors: oneLimit.descriptors(ours), Keys: manyKeys,
		Rate: reloadRate, Duration: time.Hour,
	})
	if report.All.Requests == 0 {
		return errors.Join(errors.New("no request was decided"), err)
	}
	record(r.figures, report)
	return nil
}

func (r *overrideRun) changeAll(ctx context.Context) error {
	publish, err := r.stage(r.count, 20_000)
	if err != nil {
		return err
	}
	reloading, stop := context.WithCancel(ctx)
	decided := make(chan error)
	go func() { decided <- r.decide(reloading) }()
	err = r.time(ctx, reloadTime, publish)
	stop()
	return errors.Join(err, <-decided)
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
