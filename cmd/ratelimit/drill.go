package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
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
fault: SENTINEL FAILOVER skips the detection, the vote and the lost connections. The drill fails if Redis does not
decide at its end or was emptied, if the Sentinels lack a quorum for the failover, if the requests match no policy, or
if --inject fails.

Drill only after preflight has passed. Freeze the current master, here redis-0, because a killed one can return empty.
The timer resumes it if your connection is lost. Without a failover, Redis decides nothing until the drill ends.

  redis=sentinel://s1,s2,s3/mymaster
  ratelimit preflight --redis $redis &&
    ssh redis-0 systemd-run --on-active=60 --timer-property=AccuracySec=1 systemctl kill -s CONT redis-server &&
    ratelimit drill --attach --redis $redis --service ratelimit:8081 --domain shop --ask endpoint_id=drill \
      --ask tenant=drill --inject 'ssh redis-0 systemctl kill -s STOP redis-server' --duration 30s
  ssh redis-0 systemctl kill -s CONT redis-server

docs/operate/drills.md has the logins, and the policy for these requests.`
}

// Run runs the drills one after the other and prints a report of each.
func (c *drillCmd) Run(s *streams, env environment) error {
	if c.List {
		var list strings.Builder
		for _, d := range drill.Commands() {
			fmt.Fprintf(&list, "%-14s %-9s %s\n", d.Category, d.Variant, d.Does)
		}
		_, err := io.WriteString(s.out, list.String())
		return err
	}
	ctx, stop := lab.UntilInterrupted()
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	progress := func(line string) {
		if _, err := fmt.Fprintln(s.err, line); errors.Is(err, syscall.EPIPE) {
			cancel(err)
		}
	}
	if c.Attach {
		return c.attach(ctx, s, env, progress)
	}
	return c.run(ctx, s, env, progress)
}

// run breaks servers that it starts itself.
func (c *drillCmd) run(ctx context.Context, s *streams, env environment, progress func(string)) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("drill: %w", err)
	}
	drills, err := c.drills(env)
	cfg := drill.Config{
		Program: program, Server: c.RedisServer,
		Rate: float64(c.Rate), Budget: c.Budget, Margin: c.Margin, DecideWithin: c.DecideWithin,
		DownAfter: c.DownAfter, FailoverTimeout: c.FailoverTimeout, Before: c.Before, Outage: c.Outage,
		FastSentinels: c.FastSentinels,
		Evidence:      c.Evidence, Keep: c.Keep,
		OnProgress: func(line string) { progress("  " + line) },
	}.WithDefaults()
	if err := errors.Join(err, cfg.Validate()); err != nil {
		return &usageError{command: "drill", err: err}
	}
	output, err := c.openOutput(s)
	if err != nil {
		return err
	}
	for _, d := range drills {
		progress(fmt.Sprintf("drill %s / %s", d.Category, d.Variant))
		report, err := drill.Run(ctx, cfg, d)
		if isPrinted := output.add(d, report, err); report == nil || !isPrinted {
			break
		}
	}
	if len(drills) > 1 {
		output.addSummary()
	}
	return output.finish()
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
func (c *drillCmd) attach(ctx context.Context, s *streams, env environment, progress func(string)) error {
	cfg, err := c.attachConfig(env, progress)
	if err != nil {
		return &usageError{command: "drill", err: err}
	}
	if drill.SkipsDetection(c.Inject) {
		progress("warning: SENTINEL FAILOVER skips the detection, the vote and the lost connections: it tests " +
			"only the switch to the new master")
	}
	output, err := c.openOutput(s)
	if err != nil {
		return err
	}
	report, err := drill.Attach(ctx, cfg)
	output.add(drill.Drill{}, report, err)
	return output.finish()
}

func (c *drillCmd) attachConfig(env environment, progress func(string)) (drill.AttachConfig, error) {
	err := errors.Join(
		refuse(c.Category != "" || c.Variant != "" || c.Every,
			"--attach: breaks nothing, and takes no category or variant; use --inject"),
		refuse(!strings.HasPrefix(c.Redis, "sentinel://"),
			"--redis: must name the Sentinels to listen to: sentinel://s1,s2,s3/mymaster"),
		refuse(c.Service != "" && (c.Domain == "" || len(c.Ask) == 0), "--service: needs --domain and --ask"),
		refuse(c.Service == "" && (c.Domain != "" || len(c.Ask) > 0), "--domain, --ask: need --service"),
	)
	if c.Redis == "" {
		err = errors.Join(err, env.checkRedisVariables(c.Redis))
	}
	asked, askErr := descriptors(c.Ask)
	redis, redisErr := c.deployment(env)
	cfg := drill.AttachConfig{
		Master: redis.URL.Master, Addresses: redis.URL.Addresses,
		Data: redis.Data, Sentinels: redis.Sentinels, NAT: redis.NAT, KeyPrefix: redis.KeyPrefix,
		Service: c.Service, Admin: c.Admin, Domain: c.Domain, Descriptors: asked, Rate: float64(c.Rate),
		Budget: c.Budget, Margin: c.Margin, Before: c.Before, Duration: c.Duration,
		OnProgress: func(line string) { progress("  " + line) },
	}
	if c.Inject != "" {
		cfg.Inject = func(ctx context.Context) error { return shell(ctx, "--inject", c.Inject, os.Stderr) }
	}
	return cfg, errors.Join(err, askErr, redisErr)
}
