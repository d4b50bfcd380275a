package policytest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/proxymodel"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// reply is what a client gets, and what the stages have said about its request. It implements proxymodel.Request.
type reply struct {
	request *request
	response
	details string
	delay   time.Duration
	// denial and reason are zero unless the service has denied the request.
	denial evaluator.Denial
	reason failure.Reason
	// shown is the limit in the x-ratelimit headers. tightest is the one that has denied the request or has the least
	// left, even if clients do not see it.
	shown, tightest evaluator.Usage
	tightestPolicy  string

	// These are sorted endpoint ids. A policy that is replaced, or whose allowlist exempts the request, has not applied.
	applied, deniedBy, shadowDeniedBy []string

	lists       []*policy.Override
	isRedisDown bool
}

// sendTo returns the reply of a proxy. The clock does not move.
func (r *request) sendTo(ctx context.Context, p *proxymodel.Proxy) *reply {
	got := &reply{request: r, isRedisDown: p.IsRedisDown()}
	if p.Send(ctx, p.Now(), got) {
		got.response, got.details = r.answer()
	}
	return got
}

// answer returns the response to a request that no policy denies, and its response code details.
func (r *request) answer() (response, string) {
	if r.authStatus != 0 {
		return response{status: r.authStatus}, proxymodel.ByAuthentication
	}
	return r.response, proxymodel.ByBackend
}

func (r *reply) Describe(call *match.Request) (skipped map[string]bool) {
	described := r.request.Description
	if call.Stage == match.Early {
		described.Claims, described.Metadata = nil, nil // The filters that set them have not run yet.
	}
	call.Describe(&described)
	return nil
}

func (r *reply) IsRejected() bool { return r.request.authStatus != 0 }

func (r *reply) Response() proxymodel.Response {
	answer, details := r.request.answer()
	end := proxymodel.Response{
		Status: answer.status, Details: details, IsReached: !r.IsRejected(), Duration: r.request.duration,
	}
	add := func(source match.Source, field, value string) {
		key := match.Attribute{Source: source, Field: field}.Key()
		end.Entries = append(end.Entries, policy.Entry{Key: key, Value: value})
	}
	for name := range answer.header {
		add(match.ResponseHeader, strings.ToLower(name), joined(answer.header, name))
	}
	for field, value := range answer.metadata {
		add(match.ResponseMetadata, field, fmt.Sprint(value))
	}
	return end
}

// joined returns the values of a header as Envoy reads them.
func joined(h http.Header, name string) string { return strings.Join(h.Values(name), ",") }

// with adds a policy to a sorted set, unless it only stands in for an override without a policy.
func with(ids []string, p *policy.Policy) []string {
	if p == nil || p.Endpoint.ID == policy.OverrideID {
		return ids
	}
	if i, found := slices.BinarySearch(ids, p.Endpoint.ID); !found {
		return slices.Insert(ids, i, p.Endpoint.ID)
	}
	return ids
}

func (r *reply) NoteOutcome(o evaluator.Outcome) {
	if o.Listed != "" && o.ListedBy != nil && !slices.Contains(r.lists, o.ListedBy) {
		r.lists = append(r.lists, o.ListedBy)
	}
	if o.Listed != policy.Admit {
		r.applied = with(r.applied, o.Policy)
	}
	switch {
	case o.IsDenied && o.Policy.Shadow:
		r.shadowDeniedBy = with(r.shadowDeniedBy, o.Policy)
	case o.IsDenied:
		r.deniedBy = with(r.deniedBy, o.Policy)
	}
}

func (r *reply) NoteVerdict(v *evaluator.Verdict) {
	replaces := func(u, earlier evaluator.Usage) bool {
		return !v.Decision.Allowed || u.Limit != nil && (earlier.Limit == nil || u.Remaining <= earlier.Remaining)
	}
	if u := v.Tightest.Usage; u.Public && replaces(u, r.shown) {
		r.shown = detached(u)
	}
	if v.Policy != nil && replaces(v.Usage, r.tightest) {
		r.tightest, r.tightestPolicy = detached(v.Usage), v.Policy.Endpoint.ID
	}
	r.shadowDeniedBy = with(r.shadowDeniedBy, v.ShadowPolicy)
	if v.Decision.Allowed {
		r.delay = time.Duration(v.DelayMillis()) * time.Millisecond
		return
	}
	r.denial, r.reason, r.deniedBy = v.Denial, v.Decision.Reason, with(r.deniedBy, v.Policy)
	denied := proxymodel.Denial(v)
	r.status, r.details = denied.Status, denied.Details
	if r.denial.Wait > 0 { // A test must give the same result each time, so it gets the shortest wait that jitter allows.
		r.denial.Wait = cmp.Or(v.Decision.RetryAfter, time.Second)
	}
}

// detached returns a usage that stays valid when its evaluation is reused.
func detached(u evaluator.Usage) evaluator.Usage {
	if u.Limit != nil {
		u.Limit = new(*u.Limit)
	}
	return u
}

func (r *reply) isDenied() bool {
	return r.details == proxymodel.ByLimit || r.details == proxymodel.ByFailClosed
}

// headers returns those of the backend, with those that the rate limit filters set.
func (r *reply) headers() http.Header {
	h := http.Header{}
	maps.Copy(h, r.header)
	if r.shown.Public {
		h.Set("X-Ratelimit-Limit", string(r.shown.AppendLimitText(nil)))
		h.Set("X-Ratelimit-Remaining", strconv.FormatInt(r.shown.Remaining, 10))
		h.Set("X-Ratelimit-Reset", ceilSeconds(r.shown.Reset))
	}
	if r.details == proxymodel.ByLimit {
		h.Set("X-Envoy-Ratelimited", "true")
		h.Set("X-Ratelimit-Decision", r.reason.String())
	}
	if r.denial.Wait > 0 {
		h.Set("Retry-After", ceilSeconds(r.denial.Wait))
	}
	if r.denial.Body != "" {
		h.Set("Content-Type", r.denial.ContentType)
	}
	for _, added := range r.denial.Headers {
		h.Set(added.Name, added.Value)
	}
	return h
}

func ceilSeconds(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10)
}

// why returns the reasons for the reply.
func (r *reply) why(domain *policy.Domain) (reasons []string) {
	add := func(format string, args ...any) { reasons = append(reasons, fmt.Sprintf(format, args...)) }
	switch {
	case r.isDenied():
		add("denied for %s: %s", r.denial.For, cmp.Or(r.denial.Detail, r.denial.For.Meaning()))
	case r.details == proxymodel.ByAuthentication:
		add("authentication rejects the request, so only policies with before_auth can apply")
	case len(r.applied) == 0:
		add("no policy applies")
	}
	if r.isRedisDown {
		add("Redis is down")
	}
	for _, o := range r.lists {
		add("an override with always: %s matches (%s:%d)", o.Always, o.File, o.Line)
	}
	for _, id := range r.applied {
		p := domain.Policy(id)
		add("%s (%s:%d) %s", id, p.File, p.Line, r.effectOf(id))
	}
	return reasons
}

// effectOf says what a policy has done with the request.
func (r *reply) effectOf(id string) string {
	text := "applies"
	switch {
	case slices.Contains(r.deniedBy, id):
		text = "denies it"
	case slices.Contains(r.shadowDeniedBy, id):
		text = "would deny it, but is in shadow mode"
	}
	if u := r.tightest; id == r.tightestPolicy && u.Limit != nil {
		text += fmt.Sprintf(", with %d of %d left", u.Remaining, u.Limit.Tokens())
		if u.Name != "" && u.Name != id {
			text += " in the limit " + u.Name
		}
	}
	return text
}
