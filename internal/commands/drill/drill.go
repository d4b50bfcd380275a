// Package drill breaks a Redis topology on purpose while a real service decides a steady load, and reports what came of
// it: when the fault was noticed, when Redis enforced the limits again, how every request was decided meanwhile, and
// whether any bound was broken.
//
// A drill plays one fault (faults.go, made of steps.go) on one topology. Run starts everything itself, on loopback;
// Attach only watches an existing deployment. Observers (observe.go) write down what they see in a recording, whose
// analysis (recording.go, marks.go, checks*.go) is the Report.
package drill

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// Config says how to play a drill. Program is required; zero means the default everywhere else.
type Config struct {
	// Program is the ratelimit binary that `serve` is started from.
	Program string
	// Server is redis-server; the default is that on PATH.
	Server string

	// Rate is the number of requests offered each second; the default is 500.
	Rate float64
	// Budget is the service's time for a decision; the default is 20 ms, as that of the service.
	Budget time.Duration
	// Margin is how much later than the budget an answer may be, beyond what the machine cost the drill itself; the
	// default is 50 ms.
	Margin time.Duration
	// DownAfter is Sentinel's down-after-milliseconds, or a Cluster's node timeout; the default is 2 s. It should be
	// well above 1 s: a Sentinel tries to reconnect once a second, and one that takes its first second with a new
	// master for silence calls for another failover.
	DownAfter time.Duration
	// FailoverTimeout is Sentinel's: an election that found no winner is held again after twice that; the default is 3 s.
	FailoverTimeout time.Duration
	// Before is how long the load runs before anything is broken; the default is 3 s.
	Before time.Duration
	// Outage is how long things stay broken after the topology has answered the fault; the default is 3 s.
	Outage time.Duration
	// FastSentinels makes the Sentinels look at their nodes every second and not every ten, so that a master that
	// comes back is told within 3 s and not 10 s that it is a replica now. It shortens a run, and T6.
	FastSentinels bool

	// DecideWithin bounds T5 after +switch-master; the default is 150 ms.
	DecideWithin time.Duration

	// Evidence is the folder in which a failed run leaves a folder of its own; the default is the working directory.
	Evidence string
	// Keep leaves it after every run.
	Keep bool
	// OnProgress is called with a line for the user. It must not block. Default: nothing is called.
	OnProgress func(string)
}

const (
	// leastRate is the load below which a tenth of a second says nothing, mostRate what one machine can bear beside Redis.
	leastRate, mostRate = 20, 50_000
	// settleWithin bounds T6 after the fault was mended.
	settleWithin = 30 * time.Second
	// after is how long the load runs on once all is well.
	after = 1500 * time.Millisecond
)

// WithDefaults fills in what is zero; Run does it, too.
func (c Config) WithDefaults() Config {
	c.Rate = cmp.Or(c.Rate, 500)
	c.Budget = cmp.Or(c.Budget, 20*time.Millisecond)
	c.Margin = cmp.Or(c.Margin, 50*time.Millisecond)
	c.DownAfter = cmp.Or(c.DownAfter, 2*time.Second)
	c.FailoverTimeout = cmp.Or(c.FailoverTimeout, 3*time.Second)
	c.Before = cmp.Or(c.Before, 3*time.Second)
	c.Outage = cmp.Or(c.Outage, 3*time.Second)
	c.DecideWithin = cmp.Or(c.DecideWithin, 150*time.Millisecond)
	c.Evidence = cmp.Or(c.Evidence, ".")
	if c.OnProgress == nil {
		c.OnProgress = func(string) {}
	}
	return c
}

// Validate returns all faults at once.
func (c Config) Validate() error {
	var errs []error
	if c.Program == "" {
		errs = append(errs, errors.New("drill: the program of the service is missing"))
	}
	if c.Rate < leastRate || c.Rate > mostRate {
		errs = append(errs, fmt.Errorf("drill: the rate must be from %d to %d a second", leastRate, mostRate))
	}
	for _, d := range []struct {
		name         string
		value, least time.Duration
	}{
		{"budget", c.Budget, time.Millisecond},
		{"margin", c.Margin, 0},
		{"down-after", c.DownAfter, 100 * time.Millisecond},
		{"failover timeout", c.FailoverTimeout, 100 * time.Millisecond},
		{"time before the fault", c.Before, time.Second},
		{"time of the outage", c.Outage, 100 * time.Millisecond},
		{"bound of the first decision", c.DecideWithin, time.Millisecond},
	} {
		if d.value < d.least {
			errs = append(errs, fmt.Errorf("drill: the %s must be at least %v", d.name, d.least))
		}
	}
	return errors.Join(errs...)
}

// promoteWithin is how long a failover may take: the first Sentinel's timeout, an election that finds no winner, the
// wait for the next one, and the promotion.
func (c Config) promoteWithin() time.Duration {
	return c.DownAfter + 3*c.FailoverTimeout + 2*time.Second
}

// run is a drill that is being played.
type run struct {
	cfg   Config
	drill Drill
	dir   string
	rec   *recording

	set      *lab.Set
	sentinel *lab.Sentinel // nil on other topologies, like cluster
	cluster  *lab.Cluster
	service  service
	// tenants are the only ones of each stream, where it matters on which node its bucket is.
	tenants map[string]string
	// moving is the slot that is on its way to another master.
	moving *lab.Migration
}

// Run plays a drill on servers of its own and judges it. The report is nil if the run could not be finished; then the
// error says why. A run that was finished and failed its checks has a report and no error.
func Run(ctx context.Context, cfg Config, d Drill) (*Report, error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	redisconn.Silence() // of nodes that are down on purpose there would be a line for each attempt
	dir, err := makeWorkDir()
	if err != nil {
		return nil, fmt.Errorf("drill: %w", err)
	}
	defer os.RemoveAll(dir)
	r := &run{cfg: cfg, drill: d, dir: dir}
	report, err := r.play(ctx)
	if r.service.Service != nil {
		err = errors.Join(err, r.service.Stop())
	}
	if r.set != nil {
		err = errors.Join(err, r.set.Close())
	}
	return report, err
}

// inMemory is the directory that Linux keeps in memory.
const inMemory = "/dev/shm"

// makeWorkDir makes the directory for the servers' files, in memory unless TMPDIR names another place. Sentinels and
// the nodes of a Cluster fsync their configuration when it changes, and block until that is done. On a busy disk,
// that would look like a second outage.
func makeWorkDir() (string, error) {
	if os.Getenv("TMPDIR") == "" {
		if dir, err := os.MkdirTemp(inMemory, "drill-"); err == nil {
			return dir, nil
		}
	}
	return os.MkdirTemp("", "drill-")
}

// play starts everything, offers the load, takes the steps of the fault, and judges what was seen.
func (r *run) play(ctx context.Context) (*Report, error) {
	if err := r.start(ctx); err != nil {
		return nil, err
	}
	load := r.cfg.offer(r.drill.On, r.service.GRPC, r.tenants)
	r.rec = &recording{cfg: r.cfg, drill: r.drill, warm: warmUp, Report: Report{
		Category: r.drill.Category, Variant: r.drill.Variant, Title: r.drill.Does, Topology: described[r.drill.On],
		Started: time.Now(), Budget: Time(r.cfg.Budget), Streams: load.streams,
	}}
	stopLoad, loaded := make(chan struct{}), make(chan error, 1)
	go func() { loaded <- load.run(ctx, r.rec, stopLoad) }()
	observers := r.observe(ctx)
	r.cfg.OnProgress(fmt.Sprintf("offering %.0f requests a second", r.cfg.Rate))
	redisconn.Sleep(ctx, r.cfg.Before)
	stepsErr := r.takeSteps(ctx)
	r.await(ctx, settleWithin, r.rec.recovered)
	r.await(ctx, r.cfg.Before+2*limitLeft, r.rec.enforced)
	redisconn.Sleep(ctx, after)
	close(stopLoad)
	loadErr := <-loaded
	r.rec.Length = r.rec.now()
	observers.stop()
	if ctx.Err() != nil {
		return nil, fmt.Errorf("drill: stopped early: %w", context.Cause(ctx))
	}
	if err := errors.Join(stepsErr, loadErr, r.service.Exited()); err != nil {
		r.rec.check(unplayed(err))
	}
	report := r.rec.analyse()
	if report.Passed && !r.cfg.Keep {
		return report, nil
	}
	return report, r.keepEvidence(ctx)
}

// takeSteps returns an error only if something could not be done.
func (r *run) takeSteps(ctx context.Context) error {
	for _, s := range r.drill.steps {
		if s.text != "" {
			r.cfg.OnProgress(s.text)
		}
		if s.kind != "" {
			r.rec.act(s.kind, s.text)
		}
		if err := s.do(ctx, r); err != nil {
			return fmt.Errorf("drill: %s: %w", cmp.Or(s.text, "wait"), err)
		}
	}
	return nil
}

// keepEvidence leaves a folder with everything that explains a run: logs of all processes, INFO and CLIENT LIST of all
// nodes, state and metrics of the service, every look and every answer. Configurations hold passwords, and stay behind.
func (r *run) keepEvidence(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // some nodes may not answer
	defer cancel()
	report := &r.rec.Report
	report.Evidence = filepath.Join(r.cfg.Evidence, fmt.Sprintf("drill-%s-%s-%s", report.Category, report.Variant,
		report.Started.UTC().Format("20060102T150405")))
	if err := os.MkdirAll(report.Evidence, 0o755); err != nil {
		return fmt.Errorf("drill: %w", err)
	}
	var errs []error
	write := func(name string, content []byte, err error) {
		if err != nil {
			content = fmt.Appendf(content, "not to be had: %v\n", err)
		}
		errs = append(errs, os.WriteFile(filepath.Join(report.Evidence, name), content, 0o644))
	}
	text, err := json.MarshalIndent(report, "", "  ")
	write("report.json", text, err)
	write("rounds.jsonl", jsonLines(r.rec.nodes), nil)
	write("answers.jsonl", jsonLines(r.rec.answers), nil)
	for _, page := range []string{"state", "metrics"} {
		text, err := r.service.page(ctx, "/"+page)
		write("service-"+page+".txt", text, err)
	}
	log, err := os.ReadFile(r.serviceLog())
	write("service.log", log, err)
	for _, n := range r.set.Nodes() {
		log, err := n.Log()
		write(n.Name()+".log", []byte(log), err)
		info, err := n.Observer().Info(ctx).Result()
		write(n.Name()+".info.txt", []byte(info), err)
		clients, err := n.Observer().ClientList(ctx).Result()
		write(n.Name()+".clients.txt", []byte(clients), err)
	}
	return errors.Join(errs...)
}

func jsonLines[T any](list []T) []byte {
	var all bytes.Buffer
	lines := json.NewEncoder(&all)
	for _, v := range list {
		_ = lines.Encode(v) // a buffer takes everything, and these types can be written
	}
	return all.Bytes()
}
