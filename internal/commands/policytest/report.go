package policytest

import (
	"fmt"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Report has the results of a run. Scripts read its JSON, so fields can only be added.
type Report struct {
	Tests     []Result    `json:"tests"`
	Unreached []Unreached `json:"unreached"`
}

// Result is that of one test.
type Result struct {
	Name string `json:"name"`
	describe.Position
	Passed  bool     `json:"passed"`
	Failure *Failure `json:"failure,omitempty"`
	Notes   []Note   `json:"notes,omitempty"`
}

// Note is about a step that passes, but may not show what its author has meant.
type Note struct {
	describe.Position
	Message string `json:"message"`
}

// Failure is the first request of a test that has not got what its step expects.
type Failure struct {
	describe.Position
	Request string `json:"request"`
	// Number counts the requests of the step from 1 to Repeat.
	Number int64 `json:"number"`
	Repeat int64 `json:"repeat"`
	// Time is that of the fake clock.
	Time        time.Time    `json:"time"`
	Differences []Difference `json:"differences"`
	Why         []string     `json:"why"`
}

// Difference is a field of expect that does not hold.
type Difference struct {
	Field    string `json:"field"`
	Expected string `json:"expected"`
	Got      string `json:"got"`
}

// Unreached is a policy that has applied to no request.
type Unreached struct {
	Domain     string `json:"domain"`
	EndpointID string `json:"endpoint_id"`
	describe.Position
	// HasDescriptor is true if the policy has a hand-written descriptor, so that no test can reach it.
	HasDescriptor bool `json:"has_descriptor,omitempty"`
}

// NewReport returns a report without tests, whose JSON has empty lists.
func NewReport() *Report { return &Report{Tests: []Result{}, Unreached: []Unreached{}} }

func (r *Report) noteUnreached(set *policy.Set, reached map[*policy.Policy]bool) {
	for _, name := range set.Domains() {
		for _, p := range set.Domain(name).Policies() {
			if !reached[p] {
				position := describe.Position{File: p.File, Line: p.Line}
				r.Unreached = append(r.Unreached, Unreached{name, p.Endpoint.ID, position, p.Spec == nil})
			}
		}
	}
}

// Failed counts the tests that have failed.
func (r *Report) Failed() (n int) {
	for _, t := range r.Tests {
		if !t.Passed {
			n++
		}
	}
	return n
}

// String lists the tests, and the policies that none has reached.
func (r *Report) String() string {
	var b strings.Builder
	for _, t := range r.Tests {
		if t.Passed {
			fmt.Fprintf(&b, "ok    %s\n", t.Name)
		} else {
			fmt.Fprintf(&b, "FAIL  %s\n%v", t.Name, t.Failure)
		}
		for _, n := range t.Notes {
			fmt.Fprintf(&b, "note: %s:%d: %s\n", n.File, n.Line, n.Message)
		}
	}
	for _, p := range r.Unreached {
		fmt.Fprintf(&b, "note: %s:%d: no test reaches policy %s of domain %s", p.File, p.Line, p.EndpointID, p.Domain)
		if p.HasDescriptor {
			b.WriteString(", because a test cannot send a hand-written descriptor")
		}
		b.WriteString("\n")
	}
	return b.String()
}

// String returns indented lines.
func (f *Failure) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "  %s:%d: %s", f.File, f.Line, f.Request)
	if f.Repeat > 1 {
		fmt.Fprintf(&b, ", request %d of %d", f.Number, f.Repeat)
	}
	fmt.Fprintf(&b, ", at %s\n", f.Time.Format(time.RFC3339Nano))
	for _, d := range f.Differences {
		fmt.Fprintf(&b, "    %s: expected %s, got %s\n", d.Field, d.Expected, d.Got)
	}
	fmt.Fprintf(&b, "    why: %s\n", strings.Join(f.Why, "\n         "))
	return b.String()
}
