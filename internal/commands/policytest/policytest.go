// Package policytest implements `ratelimit test`: it sends the requests of test files through the real evaluator on a
// fake clock, and compares what a client would get with what the files expect.
//
//	read.go     reads tests and their steps; values.go reads headers, claims, dates and durations
//	reply.go    sends a request through the model of the proxy: what the client gets, and why
//	expect.go   reads an expectation, and compares a reply with it
//	missing.go  steps that are denied for a missing key without expecting that
//	report.go   the results, for JSON and as text
package policytest

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/proxymodel"
	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Test is a list of steps that starts with full buckets.
type Test struct {
	name     string
	position describe.Position
	domain   *policy.Domain
	date     time.Time // zero if the file gives none
	steps    []step
}

// step has a request, a wait or a state of Redis.
type step struct {
	line int

	request *request
	repeat  int64
	expect  expectation

	wait  time.Duration
	redis string
}

// The states of Redis.
const (
	redisUp   = "up"
	redisDown = "down"
)

// request is what a client sends, and what happens to it unless a policy denies it.
type request struct {
	match.Description
	text string // the method and the URL, as the file has them
	// authStatus is the status with which authentication rejects the request, 0 if it does not.
	authStatus int
	response   response
	duration   time.Duration
}

// response is that of the backend or of a filter.
type response struct {
	status   int
	header   http.Header
	metadata map[string]any
}

// Run runs tests that were read for the same set. A test without a date starts at the midnight (UTC) before now, so
// that its result does not depend on the time of day.
func Run(ctx context.Context, set *policy.Set, tests []Test, now time.Time) *Report {
	report, reached := NewReport(), map[*policy.Policy]bool{}
	for _, t := range tests {
		start := cmp.Or(t.date, now.UTC().Truncate(day))
		result := Result{Name: t.name, Position: t.position}
		t.run(ctx, proxymodel.New(ctx, proxymodel.Config{Set: set, Domain: t.domain, Start: start}), reached, &result)
		result.Passed = result.Failure == nil
		report.Tests = append(report.Tests, result)
	}
	report.noteUnreached(set, reached)
	return report
}

// run stops at the first failure, because the later steps would find other buckets than they expect.
func (t *Test) run(ctx context.Context, p *proxymodel.Proxy, reached map[*policy.Policy]bool, result *Result) {
	for _, s := range t.steps {
		switch {
		case s.request != nil:
			if t.send(ctx, p, &s, reached, result); result.Failure != nil {
				return
			}
		case s.redis != "":
			p.SetRedisDown(s.redis == redisDown)
		default:
			p.Advance(ctx, p.Now().Add(s.wait))
		}
	}
}

func (t *Test) send(ctx context.Context, p *proxymodel.Proxy, s *step, reached map[*policy.Policy]bool, to *Result) {
	position, isNoted := describe.Position{File: t.position.File, Line: s.line}, false
	for i := range s.repeat {
		got := s.request.sendTo(ctx, p)
		for _, id := range got.applied {
			reached[t.domain.Policy(id)] = true
		}
		differences, hints := s.expect.compare(got), []string(nil)
		if !isNoted && s.expect.lacksKeyUnasked(got) {
			hint := misspeltKey(t.domain, s.request, got)
			if len(differences) == 0 {
				to.Notes, isNoted = append(to.Notes, Note{position, missingKeyNote(s.request, got, hint)}), true
			} else if hint != "" {
				hints = append(hints, hint)
			}
		}
		if len(differences) > 0 {
			to.Failure = &Failure{
				Position: position, Request: s.request.text, Number: i + 1, Repeat: s.repeat, Time: p.Now(),
				Differences: differences,
				Why:         slices.Concat(got.why(t.domain), hints, s.expect.whyNotApplied(t.domain, s.request, got)),
			}
			return
		}
	}
}
