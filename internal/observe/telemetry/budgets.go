package telemetry

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Canceled streams and errors have no usage either. So a budget counts as uncharged only when unchargedEnds requests in
// a row have ended without usage, and none has had any for unchargedAfter. It also does while usageShare is large.
const (
	unchargedEnds  = 20
	unchargedAfter = 30 * time.Second
)

// Budgets counts whether the requests of policies that charge after the response end with usage, and notices a policy
// that gets none, or too little. It is safe for concurrent use.
type Budgets struct {
	log     zerolog.Logger
	budgets atomic.Pointer[map[endpointName]*budget]
}

// budget is one such policy.
type budget struct {
	reported, missing atomic.Uint64

	mu sync.Mutex
	// source is where the usage is read, and what follows is about that source.
	source      usageSource
	lastUsage   time.Time
	endsSince   int
	hasNoUsage  bool
	share       usageShare
	isUncharged bool
}

// usageSource is where a policy reads its usage. The zero value is nowhere.
type usageSource struct {
	// name has every number of a sum, because a response lacks usage only if it has none of them.
	name       string
	isMetadata bool
}

// UnchargedBudget is a policy whose requests end without usage.
type UnchargedBudget struct {
	Domain     string `json:"domain"`
	EndpointID string `json:"endpoint_id"`
	// Source is where the policy reads the usage, and Ends how many requests in a row have had none there.
	Source string `json:"source"`
	Ends   int    `json:"ends_without_usage"`
	// Responses counts the complete, successful responses of the last minutes, and Missing those of them without usage.
	// Both are 0 unless that share is large.
	Responses int `json:"responses,omitempty"`
	Missing   int `json:"responses_without_usage,omitempty"`
	// IsMetadata is true if Source is metadata. Only that can have the usage of a stream, whose headers are sent first.
	IsMetadata bool `json:"-"`
}

// String says what is wrong.
func (b UnchargedBudget) String() string {
	if b.Ends >= b.Responses {
		return fmt.Sprintf("%s in %s: the last %d requests have ended without %s", b.EndpointID, b.Domain, b.Ends, b.Source)
	}
	return fmt.Sprintf("%s in %s: %d%% of the recent successful responses (%d of %d) have ended without %s",
		b.EndpointID, b.Domain, 100*b.Missing/b.Responses, b.Missing, b.Responses, b.Source)
}

// UnchargedRemedy says what to check for these budgets.
func UnchargedRemedy(budgets ...UnchargedBudget) string {
	const check = "Check that the responses of every API report usage, and that cost spells each name correctly."
	if slices.ContainsFunc(budgets, func(b UnchargedBudget) bool { return b.IsMetadata }) {
		return "An OpenAI chat stream has usage only if the client sets stream_options.include_usage. " + check
	}
	return check
}

// NewBudgets returns a Budgets that counts in reg and writes to log.
func NewBudgets(reg prometheus.Registerer, log zerolog.Logger) *Budgets {
	b := &Budgets{log: log}
	b.budgets.Store(&map[endpointName]*budget{})
	reg.MustRegister(collector(func(emit emit) {
		for name, one := range *b.budgets.Load() {
			emit(policyEndsTotal, float64(one.reported.Load()), name.domain, name.id, "reported")
			emit(policyEndsTotal, float64(one.missing.Load()), name.domain, name.id, "missing")
		}
	}))
	return b
}

// Configure tells which policies there are, at the start and after every reload. It must not be called from two
// goroutines at once.
func (b *Budgets) Configure(set *policy.Set) {
	now, before := map[endpointName]*budget{}, *b.budgets.Load()
	for _, domain := range set.Domains() {
		d := set.Domain(domain)
		for _, p := range d.Policies() {
			if source := usageSourceOf(d, p); source.name != "" {
				name := endpointName{domain, p.Endpoint.ID}
				now[name] = cmp.Or(before[name], new(budget))
				now[name].readFrom(source)
			}
		}
	}
	b.budgets.Store(&now)
}

// usageSourceOf returns where a proxy finds the usage for a policy, if it does. A policy with a descriptor can refine
// one with cost, for example for a single tenant.
func usageSourceOf(d *policy.Domain, p *policy.Policy) usageSource {
	if p.Charging != limit.AfterResponse {
		return usageSource{}
	}
	descriptor := make([]policy.Entry, len(p.Pattern))
	for i, m := range p.Pattern {
		descriptor[i] = policy.Entry{Key: m.Key(), Value: m.Value()}
	}
	routed := d.Routed(descriptor)
	if routed == nil {
		return usageSource{}
	}
	usage := &routed.Spec.Cost.Usage
	names := []string{usage.String()}
	for _, term := range usage.Plus {
		names = append(names, term.Field)
	}
	return usageSource{name: strings.Join(names, " or "), isMetadata: usage.Source == match.ResponseMetadata}
}

func (b *budget) readFrom(source usageSource) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if source != b.source {
		b.source, b.lastUsage, b.endsSince, b.share = source, time.Time{}, 0, usageShare{}
		b.hasNoUsage, b.isUncharged = false, false
	}
}

// Count counts the ends of a call.
func (b *Budgets) Count(ends []evaluator.End) {
	for _, end := range ends {
		e := &end.Policy.Endpoint
		one := (*b.budgets.Load())[endpointName{e.Domain, e.ID}]
		if one == nil { // The policy was removed while the request ran.
			continue
		}
		one.count(time.Now(), end)
		b.judge(endpointName{e.Domain, e.ID}, one)
	}
}

func (b *budget) count(now time.Time, end evaluator.End) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if end.HasUsage {
		b.reported.Add(1)
		b.lastUsage, b.endsSince = now, 0
	} else {
		b.missing.Add(1)
		b.endsSince++
	}
	b.hasNoUsage = b.endsSince >= unchargedEnds && now.Sub(b.lastUsage) >= unchargedAfter
	if end.IsFullResponse {
		b.share.count(now, end.Key, end.HasUsage)
	}
}

// judge returns the state of a budget and whether it is uncharged now, and logs if that has changed.
func (b *Budgets) judge(name endpointName, one *budget) (state UnchargedBudget, isUncharged bool) {
	one.mu.Lock()
	one.share.advance(time.Now())
	was := one.isUncharged
	isUncharged = one.hasNoUsage || one.share.isLarge
	one.isUncharged = isUncharged
	state = UnchargedBudget{
		Domain: name.domain, EndpointID: name.id, Ends: one.endsSince,
		Source: one.source.name, IsMetadata: one.source.isMetadata,
	}
	if one.share.isLarge {
		state.Responses, state.Missing = one.share.total.all, one.share.total.missing
	}
	one.mu.Unlock()
	switch {
	case isUncharged && !was:
		b.log.Warn().Str("domain", name.domain).Str("endpoint_id", name.id).Str("source", state.Source).
			Str("remedy", UnchargedRemedy(state)).Msg("a budget is not charged: its requests end without usage")
	case was && !isUncharged:
		b.log.Info().Str("domain", name.domain).Str("endpoint_id", name.id).Msg("a budget is charged again")
	}
	return state, isUncharged
}

// Uncharged returns the budgets that get no usage, or miss it in a large share of their responses, by name.
func (b *Budgets) Uncharged() []UnchargedBudget {
	all := []UnchargedBudget{}
	for name, one := range *b.budgets.Load() {
		if state, isUncharged := b.judge(name, one); isUncharged {
			all = append(all, state)
		}
	}
	slices.SortFunc(all, func(a, b UnchargedBudget) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.EndpointID, b.EndpointID))
	})
	return all
}
