package lint

import (
	"errors"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// plain checks the descriptors that describe the requests of a route in the plain form.
func (l *linter) plain(r *route, q question) {
	if q.plain == nil {
		return
	}
	// The service must be able to enforce the policies for a request that leaves out all that it can.
	var fullest, barest match.Request
	if err := errors.Join(q.describe(&fullest, withOptional), q.describe(&barest, withoutOptional)); err != nil {
		reason, _, _ := strings.Cut(err.Error(), "\n")
		l.fail("request-descriptor", r.name, "the service rejects the call, so requests get 429: "+reason)
		return
	}
	if !barest.IsPlain() {
		l.fail("dropped/plain", r.name, "a request without "+q.optionalParts()+
			" is not counted: Envoy drops the descriptor, and does not call the service")
		return
	}
	l.plainOutage(r, q, &barest)
	l.plainEntries(r, q)
	if l.set == nil {
		return
	}
	d := l.set.Domain(q.domain)
	if d == nil {
		l.fail("no-policy", r.name, "there are no policies of domain "+q.domain+": its requests pass without a limit")
		return
	}
	l.sendsAll(d)
	for _, p := range manifest.Matched(d) {
		if why, _ := manifest.PlainGap(&barest, p.Spec, p); why != "" {
			l.fail("stale/plain", r.name, "policy "+p.Endpoint.ID+" is not enforced: the proxy "+why)
		}
	}
}

// optionalParts names what a request can leave out, so that Envoy drops a descriptor of the plain form.
func (q question) optionalParts() string {
	for _, d := range q.plain {
		if len(d.lacks) > 0 {
			return d.lacks[0]
		}
	}
	return "the headers that the descriptor tests"
}

// optionals says whether a request has the headers and the like that it can leave out.
type optionals bool

const (
	withOptional    optionals = true
	withoutOptional optionals = false
)

// describe gives a request what the service is told about it, and returns the error that the service would.
func (q question) describe(request *match.Request, has optionals) error {
	for _, d := range q.plain {
		if d.atEnd || d.source.GetHitsAddend() != nil || d.source.GetLimit() != nil {
			return errors.New(match.KeyRequest + " takes neither hits_addend nor a limit, and is sent only once")
		}
		if has == withoutOptional && (len(d.lacks) > 0 || d.conditional) {
			continue
		}
		for _, e := range d.entries {
			if has == withoutOptional && e.optional {
				continue
			}
			if err := request.SetPlain(e.key, example(e)); err != nil {
				return err
			}
		}
	}
	return request.CheckPlain()
}

// example returns a value that an entry of the plain form can have.
func example(e entry) string {
	switch {
	case e.value != unknown:
		return e.value
	case e.key == match.KeyClient, e.key == match.KeyRemoteAddress:
		return "192.0.2.1"
	case e.header == "" || e.header == pathHeader || !strings.HasPrefix(e.header, ":"):
		return "/" // It may be the path.
	default:
		return "x"
	}
}

// plainOutage compares the one fail mode of the filter with what it tells the service, and with the policies.
func (l *linter) plainOutage(r *route, q question, request *match.Request) {
	if q.denies() {
		return
	}
	var closed, open *policy.Policy
	if d := l.domain(q); d != nil {
		closed, open = manifest.FirstFailing(d, limit.FailClosed), manifest.FirstFailing(d, limit.FailOpen)
	}
	filter := "filter " + q.filter + " of " + r.listener.name
	switch {
	case request.DeniesOnError:
		l.fail("fail-mode/plain", filter, "it sends on_error=deny, but lets a request pass that the service denies with "+
			"an error, and when the service does not answer")
	case closed != nil:
		l.fail("fail-mode/plain", filter, "policy "+closed.Endpoint.ID+
			" fails closed, but its requests pass while the service is down")
	case !r.metered() && (l.set == nil || open != nil):
		l.warn("no-fallback/plain", r.name, "while the service does not answer, these requests pass without a limit")
	}
}

// domain returns the policies that a filter asks about, nil if they are not known.
func (l *linter) domain(q question) *policy.Domain {
	if l.set == nil {
		return nil
	}
	return l.set.Domain(q.domain)
}

// plainEntries finds entries that tell the service something untrue.
func (l *linter) plainEntries(r *route, q question) {
	var entries []entry
	for _, d := range q.plain {
		entries = append(entries, d.entries...)
	}
	for _, e := range entries {
		switch e.key {
		case match.KeyBeforeAuth:
			if i := slices.IndexFunc(r.filters[:q.position], authenticates); i >= 0 {
				l.fail("request-descriptor", r.name, "it says before_auth, but "+r.filters[i].GetName()+" is in front of "+
					q.filter+", so policies with before_auth do not count what that rejects")
			}
		case match.KeySends:
			l.unsentInList(r, e.value, entries)
		case match.KeyClient, match.KeyRemoteAddress:
			if e.chosen != "" {
				l.warn("forgeable", r.name, "a client avoids its limit by changing "+e.chosen+": another value, another bucket")
			}
		default:
			l.repeatable(r, e, l.domain(q))
		}
	}
}

// unsentInList finds attributes that match.KeySends lists, and that no entry has.
func (l *linter) unsentInList(r *route, list string, entries []entry) {
	for word := range strings.FieldsSeq(list) {
		listed, _ := match.ParsePlainKey(word)
		sendsIt := func(e entry) bool {
			a, _ := match.ParsePlainKey(e.key)
			return a == listed
		}
		if list != unknown && !slices.ContainsFunc(entries, sendsIt) {
			l.fail("request-descriptor", r.name, "sends lists "+word+", but no descriptor has it, so every request lacks it")
		}
	}
}

// repeatable finds a header of which the backend gets more values than the service.
func (l *linter) repeatable(r *route, e entry, d *policy.Domain) {
	if e.header == "" || e.header == match.PreflightHeader || alwaysThere.MatchString(e.header) {
		return
	}
	reads := func(p *policy.Policy) bool { return slices.Contains(p.Spec.Attributes(), match.ContentTypeHeader) }
	if e.header == match.ContentTypeHeader.Field && (d == nil || !slices.ContainsFunc(manifest.Matched(d), reads)) {
		return // It only tells the service to answer in gRPC.
	}
	overwrites := func(o *corev3.HeaderValueOption) bool {
		isSet := o.GetAppendAction() == corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD ||
			o.GetAppendAction() == corev3.HeaderValueOption_OVERWRITE_IF_EXISTS
		return isSet && strings.EqualFold(o.GetHeader().GetKey(), e.header)
	}
	added := slices.Concat(r.source.GetRequestHeadersToAdd(), r.host.GetRequestHeadersToAdd(),
		r.table.GetRequestHeadersToAdd())
	for _, c := range r.action.GetWeightedClusters().GetClusters() { // Contour puts its headers policy there.
		added = append(added, c.GetRequestHeadersToAdd()...)
	}
	if !slices.ContainsFunc(added, overwrites) {
		l.warn("forgeable/repeated", r.name, "if a client repeats the header "+e.header+
			", the service counts its first value, and the backend may read another")
	}
}
