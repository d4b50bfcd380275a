package replay

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/accesslog"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	maxListed = 10  // keys on a list
	maxSteps  = 120 // of the timeline
	// maxValue bounds the memory for the value of a key, in bytes.
	maxValue = 200
)

// tally counts decisions.
type tally struct {
	totals   Report
	policies map[string]*policyTally // by endpoint id
	keys     map[string]*keyTally    // by evaluator.Outcome.Key
	clients  majority

	// The keys that have denied the current request, under the new policies and the old ones.
	denyingNow, denyingBefore []*keyTally
}

type policyTally struct {
	Policy
	// The numbers of the latest requests that were counted, because a request can have several keys.
	lastRequest, lastDenied, lastDelayed int
	// delays counts the delayed requests by their milliseconds.
	delays map[int64]int
}

type keyTally struct {
	policy *policyTally
	// values has each name and value, followed by a zero byte.
	values                                      string
	requests, denied, newlyDenied, newlyAllowed int
}

// majority finds the address of most requests in constant memory, by the vote of Boyer and Moore.
type majority struct {
	address     string
	lead, votes int
}

func (m *majority) vote(address string) {
	m.votes++
	switch {
	case address == m.address:
		m.lead++
	case m.lead == 0:
		m.address, m.lead = address, 1
	default:
		m.lead--
	}
}

// sole returns an address that has 90 % of the votes, and never one that has less than 80 %. A few votes show nothing.
func (m *majority) sole() string {
	if m.votes < 20 || m.lead*5 < m.votes*4 {
		return ""
	}
	return m.address
}

func newTally() tally {
	return tally{policies: map[string]*policyTally{}, keys: map[string]*keyTally{}}
}

func (t *tally) begin(logged *accesslog.Request) {
	r := &t.totals
	r.Requests++
	if r.To = time.UnixMicro(logged.Start).UTC(); r.Requests == 1 {
		r.From, r.TimelineStart, r.StepLength = r.To, r.To.Truncate(time.Second), time.Second
	}
	if logged.Client != "" {
		t.clients.vote(logged.Client)
	}
	switch logged.Result {
	case accesslog.Limited:
		r.AlreadyLimited++
		if logged.IsResultAssumed {
			r.AssumedLimited++
		}
	case accesslog.Unrouted:
		r.Unrouted++
	case accesslog.Rejected:
		r.Rejected++
	case accesslog.Served, accesslog.Unreached:
	}
	t.denyingNow, t.denyingBefore = t.denyingNow[:0], t.denyingBefore[:0]
}

func (t *tally) noteNew(o evaluator.Outcome) {
	k, request := t.key(&o), t.totals.Requests
	p := k.policy
	k.requests++
	if p.lastRequest != request {
		p.Requests, p.lastRequest = p.Requests+1, request
	}
	if o.DelayMillis > 0 && p.lastDelayed != request {
		p.delays[o.DelayMillis]++
		p.lastDelayed = request
	}
	if !o.IsDenied {
		return
	}
	k.denied++
	if p.lastDenied != request {
		p.Denied, p.lastDenied = p.Denied+1, request
	}
	if !o.Policy.Shadow {
		t.denyingNow = append(t.denyingNow, k)
	}
}

func (t *tally) noteOld(o evaluator.Outcome) {
	if o.IsDenied && !o.Policy.Shadow {
		t.denyingBefore = append(t.denyingBefore, t.key(&o))
	}
}

func (t *tally) key(o *evaluator.Outcome) *keyTally {
	id, name := o.Policy.Endpoint.ID, o.Key
	if id == policy.OverrideID { // A list has no buckets.
		name += valuesOf(o)
	}
	k := t.keys[name]
	if k == nil {
		k = &keyTally{policy: t.policy(id), values: valuesOf(o)}
		t.keys[name] = k
	}
	return k
}

func valuesOf(o *evaluator.Outcome) string {
	var text strings.Builder
	for _, e := range o.Entries {
		if e.Key != policy.RouteKey {
			text.WriteString(e.Key + "\x00" + strings.ReplaceAll(e.Value[:min(len(e.Value), maxValue)], "\x00", `\0`) + "\x00")
		}
	}
	return strings.Clone(text.String())
}

func (t *tally) policy(id string) *policyTally {
	if t.policies[id] == nil {
		t.policies[id] = &policyTally{Policy: Policy{EndpointID: id}, delays: map[int64]int{}}
	}
	return t.policies[id]
}

func (t *tally) finish(isAllowed, wasAllowed bool) {
	r := &t.totals
	step := t.step()
	step.Requests++
	if !isAllowed {
		r.Denied++
		step.Denied++
	}
	switch {
	case wasAllowed && !isAllowed:
		r.NewlyDenied++
		for _, k := range t.denyingNow {
			k.newlyDenied++
		}
	case isAllowed && !wasAllowed:
		r.NewlyAllowed++
		for _, k := range t.denyingBefore {
			k.newlyAllowed++
		}
	}
}

// step returns that of the latest request. It doubles the length of the steps as often as it takes.
func (t *tally) step() *Step {
	r := &t.totals
	since := r.To.Sub(r.TimelineStart)
	for since/r.StepLength >= maxSteps {
		var joined []Step
		for pair := range slices.Chunk(r.Timeline, 2) {
			joined = append(joined, pair[0])
			if len(pair) == 2 {
				joined[len(joined)-1] = Step{pair[0].Requests + pair[1].Requests, pair[0].Denied + pair[1].Denied}
			}
		}
		r.Timeline, r.StepLength = joined, 2*r.StepLength
	}
	i := int(since / r.StepLength)
	for len(r.Timeline) <= i {
		r.Timeline = append(r.Timeline, Step{})
	}
	return &r.Timeline[i]
}

func (t *tally) report(domain *policy.Domain) *Report {
	r := t.totals
	r.SoleClient = t.clients.sole()
	r.ReadsClient = slices.ContainsFunc(policiesWithMatch(domain), func(p *policy.Policy) bool {
		return readsClient(p.Spec)
	})
	for _, p := range domain.Policies() {
		counted := t.policy(p.Endpoint.ID)
		if counted.IsShadow = p.Shadow; p.MaxDelay() > 0 {
			counted.Delays = summarize(counted.delays)
		}
	}
	all, denied := slices.Collect(maps.Values(t.keys)), map[*policyTally][]*keyTally{}
	for _, k := range all {
		if k.requests > 0 {
			k.policy.Keys++
		}
		if k.denied > 0 {
			denied[k.policy] = append(denied[k.policy], k)
		}
	}
	r.Policies = []Policy{}
	for _, id := range slices.Sorted(maps.Keys(t.policies)) {
		if p := t.policies[id]; domain.Policy(id) != nil || p.Denied > 0 {
			p.DeniedKeys = len(denied[p])
			p.MostDenied, _ = top(denied[p], func(k *keyTally) int { return k.denied })
			r.Policies = append(r.Policies, p.Policy)
		}
	}
	r.NewlyDeniedKeys, r.MoreNewlyDeniedKeys = top(all, func(k *keyTally) int { return k.newlyDenied })
	r.NewlyAllowedKeys, r.MoreNewlyAllowedKeys = top(all, func(k *keyTally) int { return k.newlyAllowed })
	return &r
}

func summarize(delays map[int64]int) *Delays {
	d, shorter := new(Delays), 0
	for _, n := range delays {
		d.Requests += n
	}
	for _, millis := range slices.Sorted(maps.Keys(delays)) {
		if 2*shorter < d.Requests {
			d.Median = millis
		}
		if 100*shorter < 99*d.Requests {
			d.P99 = millis
		}
		d.Longest, shorter = millis, shorter+delays[millis]
	}
	return d
}

// top returns the keys with the highest counts, and how many more have a count.
func top(keys []*keyTally, count func(*keyTally) int) (list []Key, more int) {
	list = []Key{}
	keys = slices.DeleteFunc(slices.Clone(keys), func(k *keyTally) bool { return count(k) == 0 })
	slices.SortFunc(keys, func(a, b *keyTally) int {
		return cmp.Or(cmp.Compare(count(b), count(a)), cmp.Compare(a.policy.EndpointID, b.policy.EndpointID),
			cmp.Compare(a.values, b.values))
	})
	for _, k := range keys[:min(len(keys), maxListed)] {
		values := map[string]string{}
		for entry := range slices.Chunk(strings.Split(k.values, "\x00"), 2) {
			if len(entry) == 2 {
				values[entry[0]] = entry[1]
			}
		}
		list = append(list, Key{EndpointID: k.policy.EndpointID, Values: values, Requests: k.requests, Count: count(k)})
	}
	return list, len(keys) - len(list)
}
