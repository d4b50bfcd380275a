// Package describe puts policies into words, for the admin port, the log and the command line.
package describe

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/honestlimit/ratelimit/internal/denial"
	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// PolicyText is a policy in words, as /policies, the log, check and explain show it.
type PolicyText struct {
	EndpointID string `json:"endpoint_id"`
	Descriptor string `json:"descriptor"`
	Match      string `json:"match,omitempty"`
	Limit      string `json:"limit"`
	Cost       string `json:"cost,omitempty"`
	FailMode   string `json:"fail_mode,omitempty"`
	Fallback   string `json:"fallback_rate_per_process,omitempty"`
	// WithoutRedis says what callers get while Redis is down.
	WithoutRedis string   `json:"without_redis"`
	Shadow       bool     `json:"shadow,omitempty"`
	Replaces     []string `json:"replaces,omitempty"`
	Version      uint32   `json:"policy_version"`
	File         string   `json:"file"`
	Line         int      `json:"line"`
	oldPolicyText
}

// Policy says what p matches and enforces.
func Policy(p *policy.Policy) PolicyText {
	text := PolicyText{
		EndpointID: p.Endpoint.ID, Descriptor: p.Pattern.String(), Limit: describeLimits(p), Shadow: p.Shadow,
		Replaces: p.Replaces, Version: p.Version, File: p.File, Line: p.Line, WithoutRedis: "nothing changes",
		oldPolicyText: describeOld(p),
	}
	if r := p.Route; r != nil {
		spec := match.SpecOf(p)
		text.Match = spec.String()
		for _, k := range r.Keys {
			text.Match += ", per " + k.String()
		}
		if spec.BeforeAuth {
			text.Match += ", before authentication"
		}
	}
	if len(p.Limits) == 0 || p.Limits[0] == limit.None {
		return text // whatever a request costs, and whether or not Redis is there
	}
	text.FailMode, text.Cost = p.Endpoint.FailMode.String(), describeCost(p)
	if p.Endpoint.Fallback.Micro > 0 {
		text.Fallback = p.Endpoint.Fallback.String()
	}
	switch {
	case p.Shadow:
	case p.Endpoint.FailMode == limit.FailClosed:
		text.WithoutRedis = "503 for everybody"
	case text.Fallback == "":
		text.WithoutRedis = "the same limit, but each replica counts alone"
	default:
		text.WithoutRedis = text.Fallback + " for all together, in each replica"
		if p.Running != nil {
			text.WithoutRedis += fmt.Sprintf(", and %v", p.Running.Limits[0])
		}
	}
	return text
}

// describeCost says what one request is charged, in tokens.
func describeCost(p *policy.Policy) string {
	most := p.LargestCost()
	if p.IsRunning() {
		return "1 while it runs"
	}
	if text := describeStatedCost(match.SpecOf(p)); text != "" {
		return text
	}
	text := fmt.Sprintf("%d to %d", p.MinCost, most)
	if most == 0 && limit.CountsRequests(p.Limits) {
		text = "any"
	}
	switch {
	case p.Charging == limit.Always:
		text += ", also if denied"
	case p.Charging == limit.WhereDenied:
		text += ", also if denied by this limit"
	case p.Charging == limit.AfterResponse && most == 0:
		text = "reported after the response"
	case p.Charging == limit.AfterResponse:
		text = fmt.Sprintf("reported after the response, up to %d", most)
	}
	return text
}

// describeStatedCost says what a request costs if the policy states numbers for that. It is empty otherwise.
func describeStatedCost(s *match.Spec) (text string) {
	if s == nil {
		return ""
	}
	switch c := &s.Cost; {
	case c.Usage.Statuses != nil:
		text = "1 for the status " + strings.Trim(strings.ReplaceAll(fmt.Sprint(c.Usage.Statuses), " ", " or "), "[]")
	case c.Usage.Times > 0:
		text = fmt.Sprintf("%v times %s", c.Usage.Attribute, limit.FormatTokens(c.Usage.Times))
	case c.Estimate > 0:
		text = c.Usage.String()
	case c.Fixed > 0:
		text = fmt.Sprint(c.Fixed)
	}
	if s.Cost.Estimate > 0 {
		return fmt.Sprintf("%s, and %d until the response", text, s.Cost.Estimate)
	}
	for _, a := range s.Alternatives {
		if a.Cost > 0 {
			text = fmt.Sprintf("%s; %d for %v", cmp.Or(text, s.Cost.Header.String(), "1"), a.Cost, &a)
		}
	}
	return text
}

// Limit says what l allows.
func Limit(l limit.Limit) string {
	switch {
	case l.Tokens() == 0:
		return "denies everything"
	case l.CountsRequests:
		l.CountsRequests = false
		return Limit(l) + ", counting requests"
	case l.Calendar.Zone != "":
		zone := l.Calendar.Zone
		l.Calendar.Zone = ""
		return Limit(l) + " in " + zone
	case l.Calendar.DayShift > 0:
		day := l.Calendar.DayShift + 1
		l.Calendar.DayShift = 0
		return fmt.Sprintf("%s, starting on day %d", Limit(l), day)
	case l.Algorithm == limit.Running:
		return fmt.Sprintf("%v, counted for %s at most", l, limit.FormatPeriod(l.Period))
	case l.Algorithm == limit.SlidingWindow:
		return fmt.Sprintf("%d in any %s", l.Capacity, limit.FormatPeriod(l.Period))
	case l.Calendar.Shift > 0:
		return fmt.Sprintf("%d each %s from %s", l.Capacity, l.FormatWindow(), l.Starts()[l.Calendar.Shift])
	case l.Algorithm == limit.FixedWindow:
		return fmt.Sprintf("%d each %s", l.Capacity, l.FormatWindow())
	default:
		return fmt.Sprintf("%v, burst %s", l, limit.FormatTokens(l.Capacity))
	}
}

// describeLimits says what p enforces, much as a policy file would.
func describeLimits(p *policy.Policy) string {
	var parts []string
	for i, l := range p.Limits {
		text := Limit(l)
		if name := p.Endpoint.LimitNames[i]; len(p.Limits) > 1 && name != l.String() {
			text = fmt.Sprintf("%s (%s)", text, name)
		}
		parts = append(parts, text)
	}
	if p.Running != nil {
		parts = append(parts, Limit(p.Running.Limits[0]))
	}
	if len(parts) == 0 {
		parts = []string{"admits everything"}
	}
	text := strings.Join(parts, " and ")
	if block := denial.Of(p).Block; block != nil {
		text += ", then blocked for " + limit.FormatPeriod(block[0].Period)
	}
	if len(p.Replaces) > 0 {
		text += ", instead of " + strings.Join(p.Replaces, ", ")
	}
	if p.Quota {
		text += ", or another quota"
	}
	if p.Shadow {
		text += " (shadow: denies nothing)"
	}
	return text
}

// ErrUnmatched says what happens to a descriptor that no policy matches.
var ErrUnmatched = errors.New("no policy matches this descriptor: its requests pass, and are counted as unmatched")

// ParseDescriptor reads entries of the form KEY=VALUE, and reports every one that is invalid.
func ParseDescriptor(entries []string) ([]policy.Entry, error) {
	var descriptor []policy.Entry
	var errs []error
	for _, text := range entries {
		key, value, ok := strings.Cut(text, "=")
		if !ok || key == "" {
			errs = append(errs, fmt.Errorf("%q must be of the form KEY=VALUE", text))
		}
		descriptor = append(descriptor, policy.Entry{Key: key, Value: value})
	}
	return descriptor, errors.Join(errs...)
}

// WriteExplanation writes which policy matches a descriptor, and why the others do not.
func WriteExplanation(out io.Writer, d *policy.Domain, e policy.Explanation, descriptor []policy.Entry) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for i, m := range evaluator.Lookup(d, descriptor) {
		if m.Policy.Endpoint.ID == policy.OverrideID {
			writeOverrides(table, d, &m, descriptor)
			continue
		}
		p, text := m.Policy, Policy(overridden(&m))
		fmt.Fprintf(table, "%s\t%s (%s:%d)\n", [...]string{"governed by", "shadow policy"}[i],
			text.EndpointID, text.File, text.Line)
		fmt.Fprintf(table, "descriptor\t%s\n", text.Descriptor)
		if text.Match != "" {
			fmt.Fprintf(table, "match\t%s\n", text.Match)
		}
		if writeOverrides(table, d, &m, descriptor); m.Listed() != "" {
			continue
		}
		if m.Missing != nil {
			fmt.Fprintf(table, "denied\tthe request has no %v\n", m.Missing)
			break
		}
		fmt.Fprintf(table, "limit\t%s\n", text.Limit)
		title := "bucket"
		for _, key := range [...]string{m.Tokens.Key, m.Tokens.MirrorKey, m.Slots.Key, m.Block().Key} {
			if key != "" {
				fmt.Fprintf(table, "%s\t%s\n", title, key)
				title = ""
			}
		}
		if keys := d.ShardBy(); len(keys) > 0 {
			slot := "shared with all buckets that agree in " + strings.Join(keys, ", ")
			if why := p.OwnSlot(); why != "" {
				slot = "of its own: " + why
			}
			fmt.Fprintf(table, "Cluster slot\t%s\n", slot)
		}
		if text.Cost != "" {
			fmt.Fprintf(table, "cost in tokens\t%s\n", text.Cost)
		}
		if o := denial.Of(p); o.Body != "" {
			fmt.Fprintf(table, "body of the 429\t%q (%s)\n", o.Body, o.ContentType)
		}
		if denial.Of(p).HidesNumbers {
			fmt.Fprintln(table, "x-ratelimit headers\tnone")
		}
		fmt.Fprintf(table, "without Redis\t%s\n", text.WithoutRedis)
	}
	for i, m := range e.Misses {
		title := ""
		if i == 0 {
			title = "not by"
		}
		fmt.Fprintf(table, "%s\t%s (%s:%d): %s\n", title, m.Policy.Endpoint.ID, m.Policy.File, m.Policy.Line, m.Why)
	}
	if e.Omitted > 0 {
		fmt.Fprintf(table, "\tand %d more that match less\n", e.Omitted)
	}
	return table.Flush()
}

// overridden returns the policy of a match with the numbers that its overrides leave.
func overridden(m *evaluator.Rule) *policy.Policy {
	p := *m.Policy
	if p.IsRunning() {
		p.Limits = m.Slots.Limits
		return &p
	}
	if p.Limits = m.Tokens.Limits; p.Running != nil {
		p.Running = &policy.Policy{Limits: m.Slots.Limits}
	}
	return &p
}

// writeOverrides lists the overrides of a match by their positions, because their values are identities.
func writeOverrides(table io.Writer, d *policy.Domain, m *evaluator.Rule, descriptor []policy.Entry) {
	for _, o := range d.Overrides(nil, descriptor) {
		text := "sets numbers, over those of earlier overrides"
		switch {
		case o.Policy == nil:
			text = fmt.Sprintf("always %s, for the whole request", o.Always)
		case o.Policy != m.Policy:
			continue
		case o.Always != "":
			text = fmt.Sprintf("always %s", o.Always)
		}
		if !o.Until.IsZero() {
			text += ", until " + o.Until.Format(time.RFC3339)
		}
		if o.Always != m.Listed() {
			text += fmt.Sprintf(" (%s wins)", cmp.Or(m.Listed(), policy.Deny))
		}
		fmt.Fprintf(table, "override\t%s:%d: %s\n", o.File, o.Line, text)
	}
}

// oldPolicyText are fields of /policies that commit 9bc9875 had. They can go with version 1.0.
type oldPolicyText struct {
	Algorithm string `json:"algorithm,omitempty"`
	MinCost   int64  `json:"min_cost"`
	MaxCost   int64  `json:"max_cost"`
}

func describeOld(p *policy.Policy) oldPolicyText {
	text := oldPolicyText{MinCost: p.MinCost, MaxCost: p.LargestCost()}
	if len(p.Limits) > 0 && p.Limits[0] != limit.None {
		text.Algorithm = p.Limits[0].Algorithm.String()
	}
	return text
}

// StoreAway is a field of the log that is kept for the same reason as oldPolicyText.
func (t PolicyText) StoreAway() string {
	if t.Fallback == "" {
		return t.FailMode
	}
	return fmt.Sprintf("%s at %s per process", t.FailMode, t.Fallback)
}
