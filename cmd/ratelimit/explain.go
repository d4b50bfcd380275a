package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

type explainCmd struct {
	descriptorFlags
	requestFlags

	JSON bool `name:"json" env:"-" help:"Print the explanation, warnings and errors as JSON."`
}

// domainFlags name the policies of one domain.
type domainFlags struct {
	Policies []string `sep:"none" required:"" placeholder:"PATH" help:"Policy file, or directory of *.yaml and *.yml files. Repeatable."`
	Domain   string   `placeholder:"NAME" help:"Domain that Envoy's filter sends. Needed if the policies have several."`
}

// descriptorFlags name a descriptor, and the policies to look it up in.
type descriptorFlags struct {
	domainFlags

	Entries []string `arg:"" name:"KEY=VALUE" help:"The descriptor's entries, or the method and the URL of a request."`
}

// Help implements kong.HelpProvider.
func (explainCmd) Help() string {
	return `Shows which policy matches a descriptor, which bucket it charges, and why the other policies do not;
the nearest misses come first. Exit code 1 if none matches: such requests are allowed, and are counted as unmatched.
Give the entries in the order of Envoy's actions.

  ratelimit explain --policies policies/ --domain mesh endpoint_id=resumint.tailor tenant=acme
  ratelimit explain --policies policies/ --domain mesh path=/api/v1/users 'note=a value may hold = and spaces'

For policies with match and per, give a method and a URL instead. The client's address is 192.0.2.1 unless you give it:

  ratelimit explain --policies policies/ POST https://api.example.com/ocr -H 'x-tenant: acme'

The bucket's key holds a hash, so it can be looked up in Redis and in the log without anyone learning who it is.`
}

// explainReport is what explain --json prints.
type explainReport struct {
	Matched bool `json:"matched"`
	*describe.Explanation
	diagnostics
}

// Run explains the descriptor or the request.
func (c *explainCmd) Run(s *streams) error {
	descriptor, err := describe.ParseDescriptor(c.Entries)
	var request *match.Description
	if lookup.IsRequest(c.Entries) {
		request, err = c.request(c.Entries)
	} else {
		err = errors.Join(err, c.refuseAll())
	}
	if err != nil {
		return &usageError{command: "explain", err: err}
	}
	e := describe.NewExplanation(nil)
	var domain *policy.Domain
	set, err := loadValidTeams(s, c.Policies)
	if err == nil {
		domain, err = c.choose(set)
	}
	switch {
	case err != nil:
	case request != nil:
		e, err = lookup.Explain(domain, request)
		var matched []*policy.Policy
		for _, m := range e.Matches {
			matched = append(matched, domain.Policy(m.EndpointID))
		}
		e.Unchecked = append(e.Unchecked, lookup.UncheckedProxies(matched)...)
	default:
		e = lookup.ExplainDescriptor(domain, descriptor)
	}
	printErr := c.print(s, e, set, err)
	if err == nil && !e.IsMatched() {
		err = lookup.UnmatchedError(domain, request != nil)
	}
	return s.wrapError(errors.Join(err, printErr))
}

// print prints the explanation. After a failure it is empty, and the set may be nil.
func (c *explainCmd) print(s *streams, e *describe.Explanation, set *policy.Set, failure error) error {
	if c.JSON {
		return printJSON(s.out, explainReport{e.IsMatched(), e, newDiagnostics(set, failure)})
	}
	if set != nil {
		fmt.Fprint(s.err, loadingLines(s.err, set))
	}
	_, err := fmt.Fprint(s.out, e.WithSecrets())
	s.printUnchecked(e.Unchecked...)
	return err
}

// loadValidTeams loads policies for a look-up, which the errors of a team must not prevent for all others.
func loadValidTeams(s *streams, paths []string) (*policy.Set, error) {
	set, err := policy.Load(limitFiles(), paths...)
	if set == nil || err == nil {
		return set, err
	}
	fmt.Fprintf(s.err, "warning: teams with errors are left out, although the service may enforce their last valid "+
		"version:\n%v\n", err)
	return set, nil
}

// choose returns the domain that --domain names, or the only one.
func (c *domainFlags) choose(set *policy.Set) (*policy.Domain, error) {
	if names := set.Domains(); c.Domain == "" {
		if len(names) != 1 {
			return nil, fmt.Errorf("--domain: is missing, want one of %s", strings.Join(names, ", "))
		}
		return set.Domain(names[0]), nil
	}
	domain := set.Domain(c.Domain)
	if domain == nil {
		return nil, fmt.Errorf("--domain: %q is not configured, so %s. Configured: %s",
			c.Domain, proxies.WithoutDomain, strings.Join(set.Domains(), ", "))
	}
	return domain, nil
}
