package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/commands/drill/page"
)

type drillCmd struct {
	Category string `arg:"" optional:"" name:"category" help:"What to break: master-exit, master-crash, partition, replica-lag, sentinel-loss, cluster, or all of them. Leave it out with --attach."`

	Variant string        `env:"-" placeholder:"NAME" help:"How to break it; see --list. By default the first variant."`
	Every   bool          `env:"-" help:"Run every variant of the category."`
	List    bool          `env:"-" help:"List categories and variants."`
	Rate    rateFlag      `env:"-" default:"500/s" help:"Requests to send."`
	Before  time.Duration `env:"-" default:"3s" help:"How long to send requests before something breaks."`
	Outage  time.Duration `env:"-" default:"3s" help:"How long it stays broken after Redis has reacted."`

	JSON     string `env:"-" name:"json" placeholder:"FILE" help:"Write the reports as JSON; - is standard output."`
	HTML     string `env:"-" name:"html" placeholder:"FILE" help:"Write the reports as one HTML page."`
	Evidence string `env:"-" default:"." type:"path" placeholder:"DIR" help:"Where a failed drill leaves a folder with logs and states (the working directory)."`
	Keep     bool   `env:"-" help:"Leave that folder after every drill."`

	Budget       time.Duration `env:"-" group:"What must hold" default:"20ms" help:"The --budget of the service."`
	Margin       time.Duration `env:"-" group:"What must hold" default:"50ms" help:"How much later than the budget an answer may arrive, beyond the delays of this machine."`
	DecideWithin time.Duration `env:"-" group:"What must hold" default:"150ms" help:"How soon after +switch-master the new master must decide."`

	RedisServer     string        `env:"-" group:"The Redis that is started" placeholder:"PATH" help:"Binary to run (redis-server)."`
	DownAfter       time.Duration `env:"-" group:"The Redis that is started" default:"2s" help:"down-after-milliseconds of the Sentinels, or node timeout of the Cluster."`
	FailoverTimeout time.Duration `env:"-" group:"The Redis that is started" default:"3s" help:"failover-timeout of the Sentinels."`
	FastSentinels   bool          `env:"-" group:"The Redis that is started" help:"Have the Sentinels check their nodes every second and not every ten, so that a drill ends sooner."`

	Attach   bool          `env:"-" group:"Your own deployment" help:"Start and break nothing, and watch the deployment that --redis names."`
	Service  string        `env:"-" group:"Your own deployment" placeholder:"ADDR" help:"gRPC address of a service to send requests to; needs --domain and --ask."`
	Admin    string        `env:"-" group:"Your own deployment" placeholder:"ADDR" help:"Admin address of the service, to report its master, breaker and decisions in flight."`
	Domain   string        `env:"-" group:"Your own deployment" placeholder:"NAME" help:"Domain of the requests."`
	Ask      []string      `env:"-" group:"Your own deployment" placeholder:"KEY=VALUE" help:"Entry of their descriptor; repeat it for more. Use a bucket that always allows requests and that nobody else needs."`
	Duration time.Duration `env:"-" group:"Your own deployment" placeholder:"TIME" help:"How long to watch (until Ctrl-C)."`
	Inject   string        `env:"-" group:"Your own deployment" placeholder:"COMMAND" help:"Shell command that breaks something, run after --before."`
	redisFlags
}

// Help implements kong.HelpProvider.
func (drillCmd) Help() string {
	return `Starts a master, two replicas and three Sentinels (or a Cluster) on this machine and a rate limit service,
sends requests, breaks something, and reports when the fault was noticed, when limits were enforced again, and whether
every promise was kept. Needs redis-server. Exit code 0 if all promises were kept, 1 if not.

  ratelimit drill master-crash --variant freeze --html drill.html
  ratelimit drill all --json drills.json --html drills.html

--attach watches your own deployment through its Sentinels. Break it yourself or with --inject, and make it a real
fault: SENTINEL FAILOVER skips the detection, the vote and the lost connections.

  ratelimit drill --attach --redis sentinel://s1,s2,s3/mymaster --service ratelimit:8081 --domain mesh \
      --ask endpoint_id=resumint.tailor --ask tenant=drill --inject 'ssh redis-0 systemctl kill -s KILL redis'`
}

// Run runs the drills one after the other and prints a report of each.
func (c *drillCmd) Run(s *streams, env environment) error {
	// SIGPIPE: stop the servers also when the reader of the output has exited.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGPIPE)
	defer stop()
	if c.List {
		for _, d := range drill.Commands() {
			fmt.Fprintf(s.out, "%-14s %-9s %s\n", d.Category, d.Variant, d.Does)
		}
		return nil
	}
	text := s.out
	if c.JSON == "-" {
		text = s.err
	}
	var reports []*drill.Report
	var err error
	if c.Attach {
		reports, err = c.attach(ctx, env, s.err, text)
	} else {
		reports, err = c.run(ctx, env, s.err, text)
	}
	if len(reports) == 0 {
		return err
	}
	failed := 0
	for _, r := range reports {
		if !r.Passed {
			failed++
		}
	}
	err = errors.Join(err, c.write(s.out, reports, failed == 0))
	if failed > 0 {
		err = errors.Join(err, fmt.Errorf("drill: %d of %d failed", failed, len(reports)))
	}
	return err
}

// write puts the reports where the flags say.
func (c *drillCmd) write(out io.Writer, reports []*drill.Report, passed bool) (err error) {
	if c.JSON != "" {
		// Fields are added under the same schema, never renamed.
		err = writeFile(out, c.JSON, func(w io.Writer) error {
			return printJSON(w, struct {
				Schema  int             `json:"schema"`
				Passed  bool            `json:"passed"`
				Reports []*drill.Report `json:"reports"`
			}{drill.Schema, passed, reports})
		})
	}
	if c.HTML != "" {
		err = errors.Join(err, writeFile(out, c.HTML, func(w io.Writer) error { return page.HTML(w, reports) }))
	}
	return err
}

// writeFile writes to a file, or to out for "-".
func writeFile(out io.Writer, path string, write func(io.Writer) error) error {
	if path == "-" {
		return write(out)
	}
	f, err := os.Create(path)
	if err != nil {
		return fmt.Errorf("drill: %w", err)
	}
	return errors.Join(write(f), f.Close())
}

// run breaks servers that it starts itself.
func (c *drillCmd) run(
	ctx context.Context, env environment, progress, text io.Writer,
) (reports []*drill.Report, err error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("drill: %w", err)
	}
	drills, err := c.drills(env)
	cfg := drill.Config{
		Program: program, Server: c.RedisServer,
		Rate: float64(c.Rate), Budget: c.Budget, Margin: c.Margin, DecideWithin: c.DecideWithin,
		DownAfter: c.DownAfter, FailoverTimeout: c.FailoverTimeout, Before: c.Before, Outage: c.Outage,
		FastSentinels: c.FastSentinels,
		Evidence:      c.Evidence, Keep: c.Keep,
		OnProgress: func(line string) { fmt.Fprintln(progress, "  "+line) },
	}.WithDefaults()
	if err := errors.Join(err, cfg.Validate()); err != nil {
		return nil, &usageError{command: "drill", err: err}
	}
	for _, d := range drills {
		fmt.Fprintf(progress, "drill %s / %s\n", d.Category, d.Variant)
		report, runErr := drill.Run(ctx, cfg, d)
		err = errors.Join(err, runErr)
		if report == nil {
			break
		}
		reports = append(reports, report)
		err = errors.Join(err, page.Text(text, report))
		fmt.Fprintln(text)
	}
	if len(drills) > 1 && len(reports) > 0 {
		err = errors.Join(err, page.Summary(text, reports))
	}
	return reports, err
}

// drills returns those that CATEGORY, --variant and --every name.
func (c *drillCmd) drills(env environment) ([]drill.Drill, error) {
	for _, f := range []struct {
		flag  string
		given bool
	}{
		{"--redis", c.Redis != env.get("RATELIMIT_REDIS")}, // the variable may be there for the service
		{"--service", c.Service != ""},
		{"--admin", c.Admin != ""},
		{"--domain", c.Domain != ""},
		{"--ask", len(c.Ask) > 0},
		{"--duration", c.Duration != 0},
		{"--inject", c.Inject != ""},
	} {
		if f.given {
			return nil, fmt.Errorf("%s: is about a deployment of yours, and needs --attach", f.flag)
		}
	}
	const all = "all"
	list := drill.Commands()
	if c.Category != all {
		list = slices.DeleteFunc(list, func(d drill.Drill) bool { return d.Category != c.Category })
	}
	switch {
	case len(list) == 0:
		known := strings.Join(drill.Categories, ", ")
		return nil, fmt.Errorf("CATEGORY is %q, must be one of %s, or %s", c.Category, known, all)
	case c.Category == all && c.Variant != "":
		return nil, errors.New("--variant: a variant is of one category, not of all")
	case c.Every && c.Variant != "":
		return nil, errors.New("--variant and --every exclude each other")
	case c.Category == all || c.Every:
		return list, nil
	}
	var variants []string
	for _, d := range list {
		if c.Variant == "" || c.Variant == d.Variant {
			return []drill.Drill{d}, nil
		}
		variants = append(variants, d.Variant)
	}
	return nil, fmt.Errorf("--variant: %s has no %q, only %s", c.Category, c.Variant, strings.Join(variants, ", "))
}

// attach watches a deployment that is there already.
func (c *drillCmd) attach(ctx context.Context, env environment, progress, text io.Writer) ([]*drill.Report, error) {
	cfg, err := c.attachConfig(env, progress)
	if err != nil {
		return nil, &usageError{command: "drill", err: err}
	}
	if drill.SkipsDetection(c.Inject) {
		fmt.Fprintln(progress, "warning: SENTINEL FAILOVER skips the detection, the vote and the lost connections: it tests "+
			"only the switch to the new master")
	}
	report, err := drill.Attach(ctx, cfg)
	if report == nil {
		return nil, err
	}
	return []*drill.Report{report}, errors.Join(err, page.Text(text, report))
}

func (c *drillCmd) attachConfig(env environment, progress io.Writer) (drill.AttachConfig, error) {
	err := errors.Join(
		refuse(c.Category != "" || c.Variant != "" || c.Every,
			"--attach: breaks nothing, and takes no category or variant; use --inject"),
		refuse(!strings.HasPrefix(c.Redis, "sentinel://"),
			"--redis: must name the Sentinels to listen to: sentinel://s1,s2,s3/mymaster"),
		refuse(c.Service != "" && (c.Domain == "" || len(c.Ask) == 0), "--service: needs --domain and --ask"),
		refuse(c.Service == "" && (c.Domain != "" || len(c.Ask) > 0), "--domain, --ask: need --service"),
	)
	asked, askErr := descriptors(c.Ask)
	redis, redisErr := c.deployment(env)
	cfg := drill.AttachConfig{
		Master: redis.URL.Master, Addresses: redis.URL.Addresses,
		Data: redis.Data, Sentinels: redis.Sentinels, NAT: redis.NAT,
		Service: c.Service, Admin: c.Admin, Domain: c.Domain, Descriptors: asked, Rate: float64(c.Rate),
		Budget: c.Budget, Margin: c.Margin, Before: c.Before, Duration: c.Duration,
		OnProgress: func(line string) { fmt.Fprintln(progress, "  "+line) },
	}
	if c.Inject != "" {
		cfg.Inject = func(ctx context.Context) error { return shell(ctx, "--inject", c.Inject) }
	}
	return cfg, errors.Join(err, askErr, redisErr)
}
