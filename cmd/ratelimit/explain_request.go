package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// requestFlags describe an HTTP request beyond its method and URL. A command sets the default of the address.
type requestFlags struct {
	Header        []string          `env:"-" short:"H" sep:"none" placeholder:"'NAME: VALUE'" help:"Header of the request. Repeatable."`
	Claim         map[string]string `env:"-" mapsep:"none" placeholder:"NAME=VALUE" help:"Claim of the request's JWT, like org.id=acme or roles=[\"admin\"]. Repeatable."`
	Metadata      map[string]string `env:"-" mapsep:"none" placeholder:"NAMESPACE:KEY=VALUE" help:"Dynamic metadata of the request. Repeatable."`
	ClientAddress string            `env:"-" default:"${client_address}" help:"IP address of the client."`
	MTLSIdentity  string            `env:"-" name:"mtls-identity" placeholder:"URI" help:"Identity in the client's certificate."`
}

// isRequest tells whether the arguments are a method and a URL instead of a descriptor.
func isRequest(args []string) bool {
	return len(args) == 2 && !strings.Contains(args[0], "=") && strings.Contains(args[1], "/")
}

func (f *requestFlags) isSet() bool {
	return len(f.Header)+len(f.Claim)+len(f.Metadata) > 0 || f.ClientAddress+f.MTLSIdentity != ""
}

func (f *requestFlags) request(method, url string) (*match.Description, error) {
	if strings.HasPrefix(url, "/") {
		url = "http://localhost" + url
	} else if !strings.Contains(url, "://") {
		url = "http://" + url
	}
	if _, err := netip.ParseAddr(f.ClientAddress); err != nil && f.ClientAddress != "" {
		return nil, fmt.Errorf("--client-address: %q must be an IP address", f.ClientAddress)
	}
	request := &match.Description{
		Method: strings.ToUpper(method), URL: url, Header: http.Header{}, Claims: f.claims(), Metadata: map[string]any{},
		ClientAddress: f.ClientAddress, MTLSIdentity: f.MTLSIdentity,
	}
	for _, text := range f.Header {
		name, value, ok := strings.Cut(text, ":")
		if !ok || name == "" {
			return nil, fmt.Errorf("--header: %q must be of the form 'NAME: VALUE'", text)
		}
		request.Header.Add(name, value)
	}
	for name, value := range f.Metadata {
		request.Metadata[name] = value
	}
	return request, nil
}

// claims returns the payload of the JWT. A name with dots stands both at the top and nested, so that it is found
// however a policy writes it.
func (f *requestFlags) claims() map[string]any {
	payload := map[string]any{}
	for name, text := range f.Claim {
		var value any = text
		if list := []any{}; json.Unmarshal([]byte(text), &list) == nil && strings.HasPrefix(text, "[") {
			value = list
		}
		object, names := payload, strings.Split(name, ".")
		for _, step := range names[:len(names)-1] {
			inner, ok := object[step].(map[string]any)
			if !ok {
				inner = map[string]any{}
			}
			object[step] = inner
			object = inner
		}
		payload[name], object[names[len(names)-1]] = value, value
	}
	return payload
}

// unmatchedRequest says what it means that no policy of a domain matches a request.
func unmatchedRequest(domain *policy.Domain) error {
	if slices.ContainsFunc(domain.Policies(), func(p *policy.Policy) bool { return p.Route == nil }) {
		return errors.New("no policy with match or per matches this request. Policies with a descriptor depend on " +
			"what Envoy sends: to explain those, give its entries as KEY=VALUE")
	}
	return errors.New("no policy with match or per matches this request: it is allowed without a limit")
}

// explainRequest adds to an explanation each policy that matches a request, and why the others do not.
func explainRequest(explanation *describe.Explanation, domain *policy.Domain, request *match.Description) error {
	var e evaluator.Evaluation
	e.Request.Describe(request)
	x, err := e.Explain(domain)
	if err != nil {
		return fmt.Errorf("the request is denied: %w", err)
	}
	isExplained := map[string]bool{}
	for _, entries := range x.Descriptors {
		id, rules := entries[0].Value, evaluator.Lookup(domain, entries)
		if len(rules) == 0 || slices.Contains(x.Replaced, rules[0].Policy.Endpoint.ID) {
			continue
		}
		isExplained[id] = true
		before := len(explanation.Matches)
		explanation.AddMatches(domain, entries)
		for i := before; i < len(explanation.Matches); i++ {
			explanation.Matches[i].SetRequest(entries, &x)
		}
	}
	explanation.Always = x.Listed
	for _, p := range domain.Policies() {
		if p.Route != nil && !isExplained[p.Endpoint.ID] {
			explanation.AddMiss(p, whyNot(p, domain, &e.Request, x))
		}
	}
	return nil
}

// whyNot says why a policy with match or per does not apply to a request.
func whyNot(p *policy.Policy, domain *policy.Domain, r *match.Request, x evaluator.Explanation) string {
	spec := p.Spec
	i := slices.IndexFunc(x.Descriptors, func(d []policy.Entry) bool { return d[0].Value == spec.ID })
	switch differs := spec.Mismatch(r); {
	case i >= 0 && len(evaluator.Lookup(domain, x.Descriptors[i])) > 0:
		return "another policy replaces it"
	case i >= 0:
		return fmt.Sprintf("the request has no %v", p.Route.Normalize(x.Descriptors[i]))
	case differs != "":
		return differs
	case spec.IsExemption:
		return "an exemption holds only for a request that cannot be read in another way"
	default:
		return "a CORS preflight does not have its key"
	}
}
