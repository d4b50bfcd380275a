package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

const maxDelay = "max_delay"

// maxDelay reads how long a request may wait for its tokens. All other fields must have been read.
func (m *mapping) maxDelay(p *Policy) {
	n := m.Get(maxDelay)
	if n == nil || m.Has("always") { // m.always has already refused max_delay.
		return
	}
	delay := yamlfile.Quantity(m.Mapping, maxDelay, parseDelay)
	switch why := whyNoDelay(p); {
	case why != "":
		m.Refuse(why, maxDelay)
	case delay > 0 && p.Kind() == Counting && hasNoQueue(p.Limits[0], delay):
		m.Fault(n, "max_delay is %v, but the rate %v regains less than one token in that time, so no request could wait: "+
			"raise it or the rate, or remove it", yamlfile.Describe(n), p.Limits[0])
	default:
		p.Spec.MaxDelay = delay
	}
}

func parseDelay(s string) (time.Duration, error) {
	if micros, err := parseDuration(s); err == nil && micros <= match.MaxDelay.Microseconds() {
		return time.Duration(micros) * time.Microsecond, nil
	}
	return 0, fmt.Errorf("want a duration of at most %v, like 500ms or 5s. For no wait, remove it", match.MaxDelay)
}

// hasNoQueue tells whether l allows requests, but is too slow to let one wait.
func hasNoQueue(l limit.Limit, delay time.Duration) bool {
	return l.Tokens() > 0 && l.QueueSize(delay) == 0
}

// whyNoDelay says why the requests of p cannot wait, and is empty if they can.
func whyNoDelay(p *Policy) string {
	isWindow := func(l limit.Limit) bool { return l.Algorithm != limit.TokenBucket && l.Period > 0 && l != limit.None }
	switch {
	case p.Spec == nil:
		return "needs match or per in place of descriptor: only the filters of ratelimit generate can make a request wait"
	case p.Running != nil || p.IsRunning():
		return "cannot be combined with running, because nobody knows when a slot will be free: " +
			"move running to a policy of its own"
	case slices.ContainsFunc(p.Limits, isWindow):
		return "needs one token_bucket, because a window would release all waiting requests together: " +
			"move the window to a policy of its own"
	case len(p.Limits) > 1:
		return "needs one token_bucket, because a queue has one pace: move the other limits to a policy of their own"
	case limit.CountsRequests(p.Limits):
		return "needs a limit that counts cost: remove counts: requests. Without cost, each request costs 1"
	case p.Quota:
		return "cannot be combined with quota, because a request would wait although another quota has room: remove one"
	case p.Spec.BeforeAuth:
		return "cannot be combined with before_auth, because anybody could then fill Envoy with waiting requests: remove one"
	case p.Spec.Cost.IsReported() || p.Spec.Cost.Refund.IsSet():
		return "needs a cost that is final before the request waits: use a number or a header, without refund_header"
	case p.Charging != limit.IfAdmitted:
		return "cannot be combined with charge: " + p.Charging.String() + ", because denied requests would take the " +
			"turns of others: remove one"
	default:
		return ""
	}
}

// MaxDelay is how long a request may wait for its tokens, and 0 if none may.
func (p *Policy) MaxDelay() time.Duration {
	if p.Spec == nil {
		return 0
	}
	return p.Spec.MaxDelay
}

// overlappingDelays finds the policies with max_delay that can cover a request together with an earlier one.
func (d *Domain) overlappingDelays() (found Faults) {
	delaying := slices.DeleteFunc(d.Policies(), func(p *Policy) bool { return p.MaxDelay() == 0 || p.Shadow })
	for i, p := range delaying {
		overlaps := func(other *Policy) bool {
			isReplaced := slices.Contains(p.Replaces, other.Endpoint.ID) || slices.Contains(other.Replaces, p.Endpoint.ID)
			return !isReplaced && p.Spec.MayOverlap(other.Spec)
		}
		if j := slices.IndexFunc(delaying[:i], overlaps); j >= 0 {
			found = append(found, Fault{File: p.File, Line: p.Line, Text: fmt.Sprintf(
				"%s and %s can both delay one request. The longer wait applies, so the backend can get more than the other "+
					"rate. Keep max_delay in one of them, or separate them with match or replaces",
				p.Endpoint.ID, delaying[j].Endpoint.ID)})
		}
	}
	return found
}

// emptiedQueues finds, for each policy with max_delay, the first override under which no request can wait.
func (d *Domain) emptiedQueues() (found Faults) {
	seen := map[*Policy]bool{}
	for _, o := range d.overrides.all {
		if o.patches == nil || o.policy.MaxDelay() == 0 || seen[o.policy] {
			continue
		}
		limits := slices.Clone(o.policy.Limits)
		if o.export().Apply(limits); hasNoQueue(limits[0], o.policy.MaxDelay()) {
			seen[o.policy] = true
			found = append(found, Fault{File: o.form.file, Line: o.line, Text: o.policy.Endpoint.ID +
				": this override's rate regains less than one token in max_delay, so its requests get 429 and never wait"})
		}
	}
	return found
}
