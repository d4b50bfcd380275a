package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/preflight"
	"github.com/honestlimit/ratelimit/internal/commands/report"
)

type preflightCmd struct {
	redisFlags

	AdminUsername     string `group:"Administrator" placeholder:"NAME" help:"ACL user for what the service's own user may not do: INFO, CONFIG GET, ACL DRYRUN, SENTINEL FLUSHCONFIG."`
	AdminPasswordFile string `group:"Administrator" placeholder:"FILE" help:"File with the password. Or set RATELIMIT_ADMIN_PASSWORD."`

	Budget    time.Duration `default:"20ms" help:"The --budget of the service."`
	Decisions float64       `env:"-" placeholder:"N" help:"Expected peak throughput in decisions per second; by default the current load of Redis."`
	Outage    time.Duration `env:"-" default:"1m" help:"How long a Redis replica may be disconnected and still catch up."`
	Timeout   time.Duration `env:"-" default:"3s" help:"How long to wait for a connection, and for each answer."`
	Calls     int           `env:"-" default:"500" help:"Script calls to measure."`

	reportFlags
}

// reportFlags say how a command reports what it found.
type reportFlags struct {
	Strict bool `env:"-" help:"Exit with 1 for warnings, too."`
	JSON   bool `env:"-" name:"json" help:"Print the report as JSON."`
}

// print prints a report, and fails if one of its results does.
func (f reportFlags) print(out io.Writer, r interface{ WriteText(io.Writer) error }, results report.Results) error {
	var err error
	if f.JSON {
		err = printJSON(out, r)
	} else {
		err = r.WriteText(out)
	}
	failed, warnings := results.Count(report.Fail), results.Count(report.Warn)
	switch {
	case err != nil:
		return err
	case failed > 0:
		return fmt.Errorf("%d of %d findings failed", failed, len(results))
	case f.Strict && warnings > 0:
		return fmt.Errorf("%d of %d findings are warnings, which --strict does not accept", warnings, len(results))
	default:
		return nil
	}
}

// Help implements kong.HelpProvider.
func (preflightCmd) Help() string {
	return `Checks every server before a launch: who takes over if the master dies and how soon, which servers can be lost,
permissions, clocks, certificates, memory, and how long a decision takes. Each check prints pass, warn, fail or skip,
with the reason and the remedy. For what it cannot see, read
` + report.Docs + `preflight.md

Exit code 0 if nothing failed, 1 if something did, 2 if a flag is invalid. Nothing is changed except by SENTINEL
FLUSHCONFIG, SCRIPT LOAD, and some buckets rl:preflight:... that expire within a minute.

  ratelimit preflight --redis sentinel://s1,s2,s3/mymaster --redis-username ratelimit --redis-password-file redis.pw \
      --sentinel-username ratelimit --sentinel-password-file sentinel.pw \
      --admin-username operator --admin-password-file operator.pw --decisions 20000`
}

// Run prints the report. It fails if the report does.
func (c *preflightCmd) Run(s *streams, env environment) error {
	cfg, err := c.config(env)
	if err != nil {
		return &usageError{command: "preflight", err: err}
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	found, err := preflight.Run(ctx, cfg)
	if err != nil {
		return err
	}
	if env.namesRedis(c.Redis) { // A flag would cure this command, but not the service.
		for i, result := range found.Results {
			found.Results[i].Remedy = env.names.Translate(result.Remedy)
		}
	}
	return c.print(s.out, found, found.Results)
}

func (c *preflightCmd) config(env environment) (preflight.Config, error) {
	if err := env.checkRedisVariables(c.Redis); err != nil {
		return preflight.Config{}, err
	}
	const longest = 24 * time.Hour
	err := errors.Join(
		between("--budget", c.Budget, time.Millisecond, longest),
		between("--outage", c.Outage, time.Millisecond, longest),
		between("--timeout", c.Timeout, time.Millisecond, longest),
		between("--calls", c.Calls, 1, 1_000_000),
		between("--decisions", c.Decisions, 0, 1e9),
	)
	redis, redisErr := c.requiredDeployment(env)
	admin, adminErr := loginFlags{Username: c.AdminUsername, PasswordFile: c.AdminPasswordFile}.access(env, "admin")
	return preflight.Config{
		URL: c.Redis, Data: redis.Data, Sentinels: redis.Sentinels, Admin: admin, NAT: redis.NAT, KeyPrefix: redis.KeyPrefix,
		Budget: c.Budget, Decisions: c.Decisions, Outage: c.Outage, Timeout: c.Timeout, Calls: c.Calls,
	}, errors.Join(redisErr, adminErr, err)
}
