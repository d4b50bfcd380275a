package server

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/honestlimit/ratelimit/internal/lookup"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// question is the form of the status page. It has a request or a descriptor, with one entry or header in each line.
type question struct {
	Domain, Descriptor                                              string
	Request, Headers, ClientAddress, Claims, Metadata, MTLSIdentity string
	Answer                                                          string
}

func newQuestion(form url.Values) question {
	field := func(name string) string { return strings.TrimSpace(form.Get(name)) }
	q := question{
		Domain: form.Get("domain"), Descriptor: field("descriptor"), Request: field("request"), Headers: field("headers"),
		ClientAddress: field("client_address"), Claims: field("claims"), Metadata: field("metadata"),
		MTLSIdentity: field("mtls_identity"),
	}
	if first, headers, _ := strings.Cut(q.Descriptor, "\n"); q.Request == "" && lookup.IsRequest(strings.Fields(first)) {
		q.Request, q.Headers, q.Descriptor = strings.TrimSpace(first), headers, ""
	}
	return q
}

// explain answers as the command explain does.
func (s *Server) explain(q question) string {
	set := s.Current()
	if set != nil && q.Domain == "" && len(set.Domains()) == 1 {
		q.Domain = set.Domains()[0]
	}
	if set == nil || set.Domain(q.Domain) == nil {
		return "This domain is not configured: all its requests are allowed."
	}
	domain := set.Domain(q.Domain)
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
	method, target, hasMethod := strings.Cut(q.Request, " ")
	if !hasMethod {
		method, target = "GET", q.Request
	}
	fields := lookup.Fields{
		Header: lines(q.Headers), Claim: pairs(q.Claims), Metadata: pairs(q.Metadata),
		ClientAddress: q.ClientAddress, MTLSIdentity: q.MTLSIdentity,
	}
	request, err := fields.Describe(method, strings.TrimSpace(target))
	if err != nil {
		return nil, err
	}
	return lookup.Explain(domain, request)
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
