package lookup_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestUncheckedFor_NamesThePoliciesThatDependOnAMissingHost(t *testing.T) {
	set, err := policy.Parse("p.yaml", []byte(`{domain: d, policies: [
		{endpoint_id: all, match: {}, token_bucket: {rate: 1/s}, fail_mode: fail_open},
		{endpoint_id: sites, match: {path: /site}, per: {site: host}, token_bucket: {rate: 1/s}, fail_mode: fail_open},
		{endpoint_id: exports, match: [{hosts: [a.test], path_prefix: /export}, {path: /export/all}], always: deny}]}`))
	if err != nil {
		t.Fatal(err)
	}
	for url, want := range map[string]string{
		"/export":               "the rules of policy exports that depend on the host. If the client has one, add it to the URL",
		"/site":                 "the rules of policy sites that depend on the host. If the client has one, add it to the URL",
		"/export/all":           "",
		"/other":                "",
		"https://a.test/export": "",
		"https://b.test/export": "",
	} {
		request, err := new(lookup.Fields).Describe("GET", url)
		if err != nil {
			t.Fatal(err)
		}
		if got := lookup.UncheckedFor(set.Domain("d"), request); strings.Join(got, "\n") != want {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}
