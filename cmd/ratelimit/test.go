package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/honestlimit/ratelimit/internal/commands/policytest"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

type testCmd struct {
	Policies []string `sep:"none" required:"" placeholder:"PATH" help:"Policy file, or directory of *.yaml and *.yml files. Repeatable."`
	JSON     bool     `name:"json" env:"-" help:"Print the results, warnings and errors as JSON."`
	Files    []string `arg:"" name:"FILE" help:"Test file. Keep it outside the directory of the policies."`
}

// Help implements kong.HelpProvider.
func (testCmd) Help() string {
	return `Decides the requests of each test as the service and the generated filters would, on a fake clock and without
Redis or Envoy. Each test starts with full buckets. A file can send up to 1,000,000 requests. All fields are listed at
` + report.Docs + `reference/tests.md

  tests:
    - name: the free plan stops at 100
      steps:
        - {request: POST /ocr, headers: {x-tenant: acme}, repeat: 100, expect: 200}
        - {request: POST /ocr, headers: {x-tenant: acme}, expect: {status: 429, policy: ocr}}
        - {wait: 2h}
        - {request: POST /ocr, headers: {x-tenant: acme}, expect: 200}

Exit code 0 if all tests pass, 1 if one fails or a file is invalid, 2 if a flag is invalid.

  ratelimit test --policies policies/ tests/*.yaml`
}

// testReport is what test --json prints.
type testReport struct {
	Passed bool `json:"passed"`
	*policytest.Report
	diagnostics
}

// Run runs the tests, unless a file is invalid.
func (c *testCmd) Run(s *streams) error {
	var tests []policytest.Test
	set, invalid := policy.Load(limitFiles(), c.Policies...)
	if invalid == nil {
		tests, invalid = policytest.Load(set, c.Files...)
	}
	results := policytest.NewReport()
	if invalid == nil {
		ctx, stop := context.WithCancel(context.Background())
		var pacing sync.WaitGroup
		pacing.Go(func() { paceCollector(ctx) })
		results = policytest.Run(ctx, set, tests, time.Now())
		stop()
		pacing.Wait()
	}
	err, total := s.wrapError(invalid), english.Plural(len(tests), "test", "")
	if failed := results.Failed(); failed > 0 {
		err = fmt.Errorf("%d of %s failed", failed, total)
	}
	if c.JSON {
		return errors.Join(err, printJSON(s.out, testReport{err == nil, results, newDiagnostics(set, invalid)}))
	}
	if set != nil {
		fmt.Fprint(s.err, loadingLines(s.err, set))
		printMistakes(s, set.Mistakes())
	}
	text := results.String()
	if err == nil {
		text += total + " passed\n"
	}
	_, printErr := fmt.Fprint(s.out, text)
	return errors.Join(err, printErr)
}
