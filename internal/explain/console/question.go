package console

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// question is the form of a look-up. It has a client, a request or a descriptor, with one entry or header in each line.
type question struct {
	Domain, Client, Descriptor                                      string
	Request, Headers, ClientAddress, Claims, Metadata, MTLSIdentity string
}

func newQuestion(form url.Values) question {
	field := func(name string) string { return strings.TrimSpace(form.Get(name)) }
	q := question{
		Domain: form.Get("domain"), Descriptor: field("descriptor"), Request: field("request"), Headers: field("headers"),
		ClientAddress: field("client_address"), Claims: field("claims"), Metadata: field("metadata"),
		MTLSIdentity: field("mtls_identity"), Client: field("client"),
	}
	if first, headers, _ := strings.Cut(q.Descriptor, "\n"); q.Request == "" && lookup.IsRequest(strings.Fields(first)) {
		q.Request, q.Headers, q.Descriptor = strings.TrimSpace(first), headers, ""
	}
	return q
}

// explain answers as the command explain does.
func (q *question) explain(domain *policy.Domain) string {
	e, err := q.explanation(domain)
	switch {
	case err != nil:
		return err.Error()
	case e.IsMatched():
		return e.String() + e.UncheckedLines()
	default:
		return fmt.Sprintf("%v\n\n%v%s", lookup.UnmatchedError(domain, q.Request != ""), e, e.UncheckedLines())
	}
}

func (q *question) explanation(domain *policy.Domain) (*describe.Explanation, error) {
	if q.Request == "" {
		descriptor, err := describe.ParseDescriptor(lines(q.Descriptor))
		if err != nil {
			return nil, err
		}
		return lookup.ExplainDescriptor(domain, descriptor), nil
	}
	request, err := q.request()
	if err != nil {
		return nil, err
	}
	return lookup.Explain(domain, request)
}

// inquiry returns the call that the request or the descriptor stands for.
func (q *question) inquiry(domain *policy.Domain) (inquiry, error) {
	if q.Request == "" {
		entries, err := describe.ParseDescriptor(lines(q.Descriptor))
		return descriptorInquiry(domain, entries), err
	}
	request, err := q.request()
	if err != nil {
		return inquiry{}, err
	}
	in := inquiry{calls: []call{{request: request}}}
	for _, sentence := range lookup.UncheckedFor(domain, request) {
		what, _, _ := strings.Cut(sentence, ". If the client has one") // The rest names a flag.
		in.unchecked = append(in.unchecked, what+". Add it if the client has one")
	}
	return in, nil
}

// descriptorInquiry accepts the entries as ratelimit bucket does: in any order, and with a range for an address.
func descriptorInquiry(domain *policy.Domain, entries []policy.Entry) inquiry {
	in := inquiry{unchecked: lookup.UncheckedBeside(domain, entries)}
	// After an error, the entries are tried as they are. The explanation says what is wrong with them.
	covered, _ := lookup.Keys(domain, evaluator.Descriptor{Entries: entries}, lookup.Options{AcceptUnlimited: true})
	for i, c := range covered {
		if i == 0 || !slices.Equal(c.Entries, covered[i-1].Entries) {
			in.calls = append(in.calls, call{descriptors: [][]policy.Entry{c.Entries}})
		}
	}
	if in.calls == nil {
		in.calls = []call{{descriptors: [][]policy.Entry{entries}}}
	}
	return in
}

func (q *question) request() (*match.Description, error) {
	method, target, hasMethod := strings.Cut(q.Request, " ")
	if !hasMethod {
		method, target = "GET", q.Request
	}
	fields := lookup.Fields{
		Header: lines(q.Headers), Claim: pairs(q.Claims), Metadata: pairs(q.Metadata),
		ClientAddress: q.ClientAddress, MTLSIdentity: q.MTLSIdentity,
	}
	return fields.Describe(method, strings.TrimSpace(target))
}

// lines returns the lines of a text that are not empty, without spaces at their ends.
func lines(text string) (all []string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			all = append(all, line)
		}
	}
	return all
}

// pairs reads lines like NAME=VALUE.
func pairs(text string) map[string]string {
	all := map[string]string{}
	for _, line := range lines(text) {
		name, value, _ := strings.Cut(line, "=")
		all[name] = value
	}
	return all
}
