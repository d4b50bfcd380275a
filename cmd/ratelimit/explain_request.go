package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/internal/tools/generate"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// requestFlags describe an HTTP request beyond its method and URL.
type requestFlags struct {
	Header        []string          `env:"-" short:"H" sep:"none" placeholder:"'NAME: VALUE'" help:"Header of the request. Repeatable."`
	Claim         map[string]string `env:"-" mapsep:"none" placeholder:"NAME=VALUE" help:"Claim of the request's JWT. Repeatable."`
	ClientAddress string            `env:"-" default:"192.0.2.1" help:"IP address of the client."`
	MTLSIdentity  string            `env:"-" name:"mtls-identity" placeholder:"URI" help:"Identity in the client's certificate."`
}

// isRequest tells whether the arguments are a method and a URL instead of a descriptor.
func isRequest(args []string) bool {
	return len(args) == 2 && !strings.Contains(args[0], "=") &&
		(strings.HasPrefix(args[1], "/") || strings.Contains(args[1], "://"))
}

func (f *requestFlags) request(method, url string) (*http.Request, error) {
	if strings.HasPrefix(url, "/") {
		url = "http://localhost" + url
	}
	request, err := http.NewRequest(strings.ToUpper(method), url, nil)
	if err != nil {
		return nil, err
	}
	for _, text := range f.Header {
		name, value, ok := strings.Cut(text, ":")
		if !ok || name == "" {
			return nil, fmt.Errorf("--header: %q must be of the form 'NAME: VALUE'", text)
		}
		if request.Header.Add(name, strings.TrimSpace(value)); strings.EqualFold(name, "host") {
			request.Host = strings.TrimSpace(value)
		}
	}
	return request, nil
}

// descriptor returns what the generated filter sends about a request that p covers.
func (f *requestFlags) descriptor(p *policy.Policy, request *http.Request) []policy.Entry {
	entries := []policy.Entry{{Key: policy.RouteKey, Value: p.Endpoint.ID}}
	for _, k := range p.Route.Keys {
		entries = append(entries, policy.Entry{Key: k.Name, Value: map[policy.KeySource]string{
			policy.FromHeader: strings.Join(request.Header.Values(k.Field), ","), policy.FromClaim: f.Claim[k.Field],
			policy.FromClientAddress: f.ClientAddress, policy.FromMTLS: f.MTLSIdentity,
		}[k.Source]})
	}
	return entries
}

// explainRequest shows each policy that covers a request, and why the others do not.
func (f *requestFlags) explainRequest(s *streams, domain *policy.Domain, request *http.Request) error {
	hasPath := func(p *policy.Policy) bool { return p.Route != nil && p.Route.Path != "" }
	path := strings.ToLower(cmp.Or(request.URL.RawPath, request.URL.EscapedPath()))
	hasEscapedSlash := strings.Contains(path, "%2f") || strings.Contains(path, "%5c")
	if hasEscapedSlash && slices.ContainsFunc(domain.Policies(), hasPath) {
		return errors.New("the path has an escaped slash: Envoy rejects the request with 400")
	}
	var descriptors [][]policy.Entry
	var replaced, misses []string
	for _, p := range domain.Policies() {
		if p.Route == nil {
			continue
		}
		header, err := generate.Mismatch(p, request)
		if err != nil {
			return fmt.Errorf("%s: %w", p.Endpoint.ID, err)
		}
		entries := f.descriptor(p, request)
		switch matches := evaluator.Lookup(domain, entries); {
		case header != "":
			misses = append(misses, fmt.Sprintf("%s: %s does not match %v", p.Endpoint.ID, header, p.Route))
		case len(matches) == 0:
			misses = append(misses, fmt.Sprintf("%s: the request has no %v", p.Endpoint.ID, p.Route.Normalize(entries)))
		default:
			if descriptors = append(descriptors, entries); !matches[0].DryRun {
				replaced = append(replaced, matches[0].Policy.Replaces...)
			}
		}
	}
	for _, entries := range descriptors {
		m := evaluator.Lookup(domain, entries)[0]
		if id := m.Policy.Endpoint.ID; slices.Contains(replaced, id) && m.Listed() == "" {
			misses = append(misses, id+": another policy replaces it")
			continue
		}
		if err := describe.WriteExplanation(s.out, domain, policy.Explanation{}, entries); err != nil {
			return err
		}
		fmt.Fprintln(s.out)
	}
	for _, miss := range misses {
		fmt.Fprintln(s.out, "not by", miss)
	}
	if descriptors == nil {
		return errors.New("no policy with match or per covers this request: it passes without a limit")
	}
	return nil
}
