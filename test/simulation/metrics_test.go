package simulation

import (
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// checkMetrics compares the metrics with what the clients have seen. A process that ends takes its metrics with it.
func (l *ledger) checkMetrics() {
	if l.result.Metrics == nil || slices.ContainsFunc(l.Faults, func(f world.Fault) bool { return f.Kind.EndsProcess() }) {
		return
	}
	var answered, denied, abandoned float64
	for _, r := range l.result.Records {
		switch {
		case (record{Record: r}).isAbandoned():
			abandoned++
		case r.Answer != world.Allowed:
			denied++
			fallthrough
		default:
			answered++
		}
	}
	l.checkMetric("requests", l.metric("ratelimit_requests_total"), answered, answered+abandoned)
	if !slices.ContainsFunc(l.Policies, func(p policy) bool { return p.Until > 0 }) { // A removed policy loses its series.
		l.checkMetric("denials", l.metric("ratelimit_denials_total"), denied, denied+abandoned)
	}
	if abandoned > 0 || len(l.Faults) > 0 {
		return
	}
	for _, p := range l.Policies {
		if !p.Quota && !p.Shadow && p.Charge == "" && p.From == 0 && p.Until == 0 {
			l.checkPolicyMetrics(p)
		}
	}
}

// checkPolicyMetrics checks that a policy counts each request once, and that its usage is what was settled.
func (l *ledger) checkPolicyMetrics(p policy) {
	a := account{ledger: l, policy: p}
	var allowed, used, deniedByQuotas float64
	for _, r := range l.recordsOf(p, func(int) bool { return true }) {
		if r.Answer == world.Allowed {
			allowed++
			used += float64(a.used(r))
		} else if len(l.covering(r, func(p policy) bool { return p.Quota })) > 0 && l.grants(quotaDenial) {
			deniedByQuotas += float64(p.price(r.Request))
		}
	}
	id := `endpoint_id="` + p.ID + `"`
	charged := l.metric("ratelimit_policy_requests_total", id, `result="charged"`)
	l.checkMetric("requests of "+p.ID, charged, allowed, allowed)
	usage := l.metric("ratelimit_policy_tokens_total", id) - l.metric("ratelimit_policy_refunded_tokens_total", id)
	l.checkMetric("tokens of "+p.ID, usage, used, used+deniedByQuotas)
}

func (l *ledger) checkMetric(what string, got, least, most float64) {
	if got < least || got > most {
		l.report("wrong-metric", 0, "the metrics count %.0f %s, and there were %.0f to %.0f", got, what, least, most)
	}
}

// metric adds up the series of a name that have all the labels.
func (l *ledger) metric(name string, labels ...string) (sum float64) {
	for series, value := range l.result.Metrics {
		lacks := func(label string) bool { return !strings.Contains(series, label) }
		if strings.HasPrefix(series, name+"{") && !slices.ContainsFunc(labels, lacks) {
			sum += value
		}
	}
	return sum
}
