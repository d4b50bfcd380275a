package main

import (
	"cmp"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lint"
	"github.com/honestlimit/ratelimit/internal/commands/report"
)

type lintCmd struct {
	Policies []string      `sep:"none" placeholder:"PATH" help:"The --policies of the service, or files of envoyproxy/ratelimit. Without them, only Envoy's side is checked. Repeatable."`
	Budget   time.Duration `default:"20ms" help:"The --budget of the service."`
	reportFlags
	mistakeFlag

	Files []string `arg:"" name:"FILE" help:"Envoy's bootstrap, /config_dump, a ConfigMap, an Istio EnvoyFilter, or the output of ratelimit generate or egctl config envoy-proxy. Several files are checked as one configuration."`
}

// Help implements kong.HelpProvider.
func (lintCmd) Help() string {
	return `Finds what in an Envoy configuration would let requests pass without being counted, or deny them for no good
reason. Each finding says what happens to requests and what to do about it. For what it cannot see, read
` + report.Docs + `lint.md

Exit code 0 if nothing failed, 1 if something did or a file cannot be read, 2 if a flag is invalid.

  ratelimit lint --policies policies/ envoy.yaml
  curl -s localhost:9901/config_dump | ratelimit lint --policies policies/ /dev/stdin`
}

// Run prints the report. It fails if the report does.
func (c *lintCmd) Run(s *streams) error {
	if err := between("--budget", c.Budget, time.Millisecond, 24*time.Hour); err != nil {
		return &usageError{command: "lint", err: err}
	}
	cfg := lint.Config{Files: c.Files, Budget: c.Budget, AcceptsMistakes: c.DespiteMistakes}
	if cmp.Or(c.Policies...) != "" {
		var err error
		if cfg.Policies, err = loadLimits(s, limitFiles(), c.Policies); err != nil {
			return err
		}
	}
	found, err := lint.Run(cfg)
	if err != nil {
		return err
	}
	if cfg.Policies == nil {
		found.Results = append(found.Results, report.Result{
			Check: "policies", Status: report.Skip, Remedy: "add --policies with the files of the service",
			Reason: "no policies were given, so it is not checked whether this configuration enforces them or is stale",
		})
	}
	return c.print(s.out, found, found.Results)
}
