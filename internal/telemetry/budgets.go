package telemetry

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Canceled streams and errors have no usage either. So a budget counts as uncharged only when unchargedEnds requests in
// a row have ended without usage, and none has had any for unchargedAfter.
const (
	unchargedEnds  = 20
	unchargedAfter = 30 * time.Second
)

// Budgets counts whether the requests of policies that charge after the response end with usage, and notices a policy
// that gets none. It is safe for concurrent use.
type Budgets struct {
	log     zerolog.Logger
	budgets atomic.Pointer[map[endpointName]*budget]
}

// budget is one such policy.
type budget struct {
	reported, missing atomic.Uint64

	mu sync.Mutex
	// source is where the usage is read, and what follows is about that source.
	source      match.Attribute
	lastUsage   time.Time
	endsSince   int
	isUncharged bool
}

// UnchargedBudget is a policy whose requests end without usage.
type UnchargedBudget struct {
	Domain     string `json:"domain"`
	EndpointID string `json:"endpoint_id"`
	// Source is where the policy reads the usage, and Ends how many requests in a row have had none there.
	Source string `json:"source"`
	Ends   int    `json:"ends_without_usage"`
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
			if source := usageSource(d, p); source.IsSet() {
				name := endpointName{domain, p.Endpoint.ID}
				now[name] = cmp.Or(before[name], new(budget))
				now[name].readFrom(source)
			}
		}
	}
	b.budgets.Store(&now)
}

// usageSource returns where a proxy finds the usage for a policy, if it does. A policy with a descriptor can refine one
// with cost, for example for a single tenant.
func usageSource(d *policy.Domain, p *policy.Policy) match.Attribute {
	if p.Charging != limit.AfterResponse {
		return match.Attribute{}
	}
	descriptor := make([]policy.Entry, len(p.Pattern))
	for i, m := range p.Pattern {
		descriptor[i] = policy.Entry{Key: m.Key(), Value: m.Value()}
	}
	if routed := d.Routed(descriptor); routed != nil {
		return routed.Spec.Cost.Usage.Attribute
	}
	return match.Attribute{}
}

func (b *budget) readFrom(source match.Attribute) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if source != b.source {
		b.source, b.lastUsage, b.endsSince, b.isUncharged = source, time.Time{}, 0, false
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
		switch source, hasChanged := one.count(time.Now(), end.HasUsage); {
		case !hasChanged:
		case end.HasUsage:
			b.log.Info().Str("domain", e.Domain).Str("endpoint_id", e.ID).Msg("a budget is charged again")
		default:
			b.log.Warn().Str("domain", e.Domain).Str("endpoint_id", e.ID).Stringer("source", source).
				Str("remedy", "check that responses have this number, and that cost spells its name correctly").
				Msg("a budget is not charged: its requests end without usage")
		}
	}
}

// count counts an end, and tells whether that has changed isUncharged.
func (b *budget) count(now time.Time, hasUsage bool) (source match.Attribute, hasChanged bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if hasUsage {
		b.reported.Add(1)
		b.lastUsage, b.endsSince = now, 0
	} else {
		b.missing.Add(1)
		b.endsSince++
	}
	was := b.isUncharged
	b.isUncharged = b.endsSince >= unchargedEnds && now.Sub(b.lastUsage) >= unchargedAfter
	return b.source, b.isUncharged != was
}

// Uncharged returns the budgets that get no usage, by name.
func (b *Budgets) Uncharged() []UnchargedBudget {
	all := []UnchargedBudget{}
	for name, one := range *b.budgets.Load() {
		one.mu.Lock()
		if one.isUncharged {
			all = append(all, UnchargedBudget{name.domain, name.id, one.source.String(), one.endsSince})
		}
		one.mu.Unlock()
	}
	slices.SortFunc(all, func(a, b UnchargedBudget) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.EndpointID, b.EndpointID))
	})
	return all
}
