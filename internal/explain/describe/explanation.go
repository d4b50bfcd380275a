package describe

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// ErrUnmatched says what happens to a descriptor that no policy matches.
var ErrUnmatched = errors.New("no policy matches this descriptor: its requests are allowed, and counted as unmatched")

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

// Explanation tells which policies apply to a descriptor or a request, and why the others do not. It has no values of
// the request or of overrides, because those are identities. Scripts read its JSON, so fields can only be added.
type Explanation struct {
	Domain  string   `json:"domain,omitempty"`
	ShardBy []string `json:"shard_by,omitempty"`
	// Always is the answer of an allowlist or a denylist for the whole request.
	Always policy.Always `json:"always,omitempty"`
	// Overrides are those that match a descriptor for which there is no policy.
	Overrides []Override `json:"overrides,omitempty"`
	Matches   []Match    `json:"matches"`
	Misses    []Miss     `json:"misses"`
	// OmittedMisses counts the policies that are further from a match than those in Misses.
	OmittedMisses int `json:"omitted_misses,omitempty"`
	// Unchecked has a sentence for each thing that can deny the request, and that the explanation leaves out.
	Unchecked []string `json:"not_checked,omitempty"`
}

// Match is a policy that applies, with the limits that its overrides leave.
type Match struct {
	Details
	Overrides []Override `json:"overrides,omitempty"`
	// Listed is the answer of the allowlist or denylist that decides in place of the limits.
	Listed policy.Always `json:"listed,omitempty"`
	// MissingKey names a key of per for lack of which the request is denied.
	MissingKey string `json:"missing_key,omitempty"`
	// Buckets are keys in Redis, without --redis-key-prefix.
	Buckets []string `json:"buckets"`
	// Derived is the descriptor of an explained request, as the KEY=VALUE arguments of ratelimit bucket.
	Derived []string `json:"derived_descriptor,omitempty"`
	// CostTooHigh is the cost of an explained request, if the policy never allows that much.
	CostTooHigh int64 `json:"cost_too_high,omitempty"`
	// PriceEntry is the entry of prices that fits an explained request, counted from 1.
	PriceEntry int `json:"price_entry,omitempty"`

	policy  *policy.Policy
	cost    *match.Cost // of an explained request, if the policy has prices
	missing *match.Key
}

// SetRequest notes the descriptor by which a request has reached the policy, and what only the whole request shows.
func (m *Match) SetRequest(descriptor []policy.Entry, x *evaluator.Explanation) {
	for _, e := range descriptor {
		m.Derived = append(m.Derived, e.Key+"="+e.Value)
	}
	if slices.Contains(x.Allowlisted, m.EndpointID) {
		m.Listed, m.MissingKey, m.missing, m.Buckets = policy.Admit, "", nil, []string{}
	}
	m.CostTooHigh = x.CostTooHigh[m.EndpointID]
	m.setCost(x.Costs[m.EndpointID])
}

// Override is an override that matches. Without Always, it sets limits.
type Override struct {
	Position
	Always       policy.Always `json:"always,omitempty"`
	WholeRequest bool          `json:"whole_request,omitempty"`
	Until        time.Time     `json:"until,omitzero"`
	// LosesTo is the answer that takes precedence over this override.
	LosesTo policy.Always `json:"loses_to,omitempty"`
}

// Miss is a policy that does not apply.
type Miss struct {
	EndpointID string `json:"endpoint_id"`
	Position
	Reason string `json:"reason"`

	policy *policy.Policy
}

// NewExplanation returns an explanation without matches and misses. The domain can be nil.
func NewExplanation(d *policy.Domain) *Explanation {
	e := &Explanation{Matches: []Match{}, Misses: []Miss{}}
	if d != nil {
		e.Domain, e.ShardBy = d.Name(), d.ShardBy()
	}
	return e
}

// Explain explains a descriptor.
func Explain(d *policy.Domain, descriptor []policy.Entry) *Explanation {
	e, found := NewExplanation(d), d.Explain(descriptor)
	e.AddMatches(d, descriptor)
	for _, m := range found.Misses {
		e.AddMiss(m.Policy, m.Why)
	}
	e.OmittedMisses = found.Omitted
	return e
}

// IsMatched tells whether a policy, an allowlist or a denylist applies.
func (e *Explanation) IsMatched() bool { return len(e.Matches)+len(e.Overrides) > 0 || e.Always != "" }

// HasBuckets tells whether the answer to the request depends on its usage.
func (e *Explanation) HasBuckets() bool {
	return e.Always != policy.Deny && slices.ContainsFunc(e.Matches, func(m Match) bool {
		return len(m.Buckets) > 0 && m.policy.Kind() == policy.Counting
	})
}

// SetList notes the list that decides the whole request. It is nil if there is none.
func (e *Explanation) SetList(o *policy.Override) {
	if o == nil {
		e.Always = ""
		return
	}
	e.Always = o.Always
	isIt := func(other Override) bool { return other.Position == Position{o.File, o.Line} }
	isShown := func(m Match) bool { return slices.ContainsFunc(m.Overrides, isIt) }
	if !slices.ContainsFunc(e.Matches, isShown) && !slices.ContainsFunc(e.Overrides, isIt) {
		e.Overrides = append(e.Overrides, overrideOf(o))
	}
}

// AddMiss adds a policy that does not apply.
func (e *Explanation) AddMiss(p *policy.Policy, reason string) {
	position := Position{p.File, p.Line}
	e.Misses = append(e.Misses, Miss{EndpointID: p.Endpoint.ID, Position: position, Reason: reason, policy: p})
}

// AddMatches adds the policies and overrides that match a descriptor.
func (e *Explanation) AddMatches(d *policy.Domain, descriptor []policy.Entry) {
	for _, rule := range evaluator.Lookup(d, descriptor) {
		overrides := overridesOf(d, &rule, descriptor)
		for _, o := range overrides {
			if o.WholeRequest && o.LosesTo == "" {
				e.Always = o.Always
			}
		}
		if rule.Policy.Endpoint.ID == policy.OverrideID {
			e.Overrides = append(e.Overrides, overrides...)
			continue
		}
		m := Match{Overrides: overrides, Listed: rule.Listed(), Buckets: []string{}, policy: rule.Policy}
		switch {
		case m.Listed != "":
			m.policy = withResponse(&rule)
		case rule.Missing != nil:
			m.MissingKey, m.missing = rule.Missing.Name, rule.Missing
		default:
			m.policy = overridden(&rule)
			for _, key := range [...]string{rule.Tokens.Key, rule.Tokens.MirrorKey, rule.Slots.Key, rule.Block().Key} {
				if key != "" {
					m.Buckets = append(m.Buckets, key)
				}
			}
		}
		m.Details = DetailsOf(m.policy)
		e.Matches = append(e.Matches, m)
		if m.missing != nil {
			return
		}
	}
}

// overridden returns the policy of a rule with the numbers that its overrides leave.
func overridden(rule *evaluator.Rule) *policy.Policy {
	p := withResponse(rule)
	if p.IsRunning() {
		p.Limits = rule.Slots.Limits
		return p
	}
	if p.Limits = rule.Tokens.Limits; p.Running != nil {
		p.Running = &policy.Policy{Endpoint: p.Running.Endpoint, Limits: rule.Slots.Limits}
	}
	return p
}

// withResponse returns a copy of the policy of a rule, with the response that its overrides leave.
func withResponse(rule *evaluator.Rule) *policy.Policy {
	p := *rule.Policy
	p.Denial = rule.Response()
	return &p
}

func overrideOf(o *policy.Override) Override {
	return Override{Position: Position{o.File, o.Line}, Always: o.Always, WholeRequest: o.Policy == nil, Until: o.Until}
}

func overridesOf(d *policy.Domain, rule *evaluator.Rule, descriptor []policy.Entry) (all []Override) {
	for _, o := range d.Overrides(time.Time{}, nil, descriptor) {
		if o.Policy != nil && o.Policy != rule.Policy {
			continue
		}
		found := overrideOf(o)
		if o.Always != rule.Listed() {
			found.LosesTo = cmp.Or(rule.Listed(), policy.Deny)
		}
		all = append(all, found)
	}
	return all
}

// String shows the explanation in blocks that fit Width, without the secrets of the policies.
func (e *Explanation) String() string { return e.blocks(secretsOf) }

// WithSecrets is String for a reader who has the policy files.
func (e *Explanation) WithSecrets() string {
	return e.blocks(func(*policy.Policy) secrets { return secrets{} })
}

func (e *Explanation) blocks(hiddenOf func(*policy.Policy) secrets) string {
	var blocks []string
	for i := range e.Matches {
		m := &e.Matches[i]
		blocks = append(blocks, m.block(e.ShardBy, hiddenOf(m.policy)))
	}
	if e.Always != "" || len(e.Overrides) > 0 {
		var b block
		b.heading("matches an override: %s, for the whole request", Always(e.Always))
		b.overrideRows(e.Overrides)
		if e.Always == policy.Admit && slices.ContainsFunc(e.Matches, func(m Match) bool { return m.deniesAll() }) {
			b.row("denied", "an allowlist does not lift a policy that denies all requests")
		}
		blocks = append(blocks, b.String())
	}
	if len(e.Misses) > 0 {
		var b block
		b.heading("not applied")
		for _, m := range e.Misses {
			reason := hiddenOf(m.policy).hide(m.Reason)
			b.WriteString(wrapLine("  ", fmt.Sprintf("%s (%s:%d): %s", m.EndpointID, m.File, m.Line, reason), "    ") + "\n")
		}
		if e.OmittedMisses > 0 {
			fmt.Fprintf(&b, "  and %d more\n", e.OmittedMisses)
		}
		blocks = append(blocks, b.String())
	}
	return strings.Join(blocks, "\n")
}

func (m *Match) deniesAll() bool {
	return !m.Shadow && slices.ContainsFunc(m.policy.Limits, func(l limit.Limit) bool { return l.Tokens() == 0 })
}

func (m *Match) block(shardBy []string, hidden secrets) string {
	b := block{hidden: hidden}
	b.heading("matches %s", title(m.policy))
	b.matchRows(m.policy)
	b.row("descriptor", cmp.Or(ShellWords(m.Derived), m.policy.Pattern.String()))
	b.overrideRows(m.Overrides)
	switch {
	case m.Listed == policy.Admit:
		b.row("skipped", "the request is on an allowlist")
	case m.Listed != "":
		b.responseRows(m.policy)
	case m.CostTooHigh > 0:
		b.row("denied", fmt.Sprintf("the request costs %d, which never fits", m.CostTooHigh))
		m.pricedLimitRows(&b)
	case m.missing != nil:
		b.row("denied", fmt.Sprintf("the request has no %v", m.missing))
	default:
		m.pricedLimitRows(&b)
		b.row("bucket", m.Buckets...)
		if m.NotSharded != "" {
			b.row("Cluster slot", "not sharded: "+m.NotSharded)
		} else if len(shardBy) > 0 {
			b.row("Cluster slot", "shared by all buckets with the same "+strings.Join(shardBy, ", "))
		}
	}
	return b.String()
}

func (b *block) overrideRows(overrides []Override) {
	for _, o := range overrides {
		text := "sets limits"
		if o.Always != "" {
			text = Always(o.Always)
		}
		if o.WholeRequest {
			text += ", for the whole request"
		}
		if !o.Until.IsZero() {
			text += ", until " + o.Until.Format(time.RFC3339)
		}
		if o.LosesTo != "" {
			text += fmt.Sprintf(" (%s wins)", Always(o.LosesTo))
		}
		b.row("override", fmt.Sprintf("%s:%d: %s", o.File, o.Line, text))
	}
}
