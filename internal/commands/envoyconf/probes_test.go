package envoyconf_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// probeNotes returns the notes for a policy that needs a claim, behind a jwt_authn that requires a token below /api.
func probeNotes(t *testing.T, match, virtualHosts string) (notes string) {
	t.Helper()
	set, err := policy.Parse("shop.yaml", []byte("{domain: shop, policies: [{endpoint_id: p, fail_mode: fail_open, "+
		"per: {u: {jwt_claim: sub}}, token_bucket: {rate: 10/s}, match: "+match+"}]}"))
	if err != nil {
		t.Fatal(err)
	}
	documents, err := envoyconf.Read([]byte(`
filters:
- name: jwt
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
    rules: [{match: {prefix: /api}, requires: {provider_name: p}}]
- name: stage
virtual_hosts: ` + virtualHosts))
	if err != nil {
		t.Fatal(err)
	}
	stage := envoyconf.Stage{Position: 1, Routes: documents[0], Domain: set.Domain("shop")}
	for _, element := range envoyconf.FindAll(documents[0], "filters") {
		stage.Filters = append(stage.Filters, envoyconf.FilterForGenerate(element))
	}
	for _, n := range stage.ProbeNotes() {
		notes += n.Where + ": " + n.Remedy
	}
	return notes
}

// routes returns the field of a virtual host with a route for each match.
func routes(matches ...string) string {
	return "routes: [{route: {cluster: b}, match: {" + strings.Join(matches, "}}, {route: {cluster: b}, match: {") + "}}]"
}

func TestProbeNotes_TakeBracesInARouteAsText(t *testing.T) {
	paths := []string{"/files/{name...}", "/files/{id}", "/files/{a...}/{b...}", "/files/{a...", "/files/%7B{"}
	for _, path := range paths {
		for match, isCovered := range map[string]bool{
			"{}": true, "{path: '/files/{name...}'}": true, "{path: /files/x}": false, "{path: '/other/{name...}'}": false,
		} {
			got := probeNotes(t, match, "[{domains: ['*'], "+routes("prefix: '"+path+"'")+"}]")
			if strings.HasPrefix(got, "route "+path+":") != isCovered {
				t.Errorf("route %s, policy %s: got %q, want a note: %v", path, match, got, isCovered)
			}
		}
	}
}

func TestProbeNotes_FollowTheOrderOfRoutesAndTheDomainsOfHosts(t *testing.T) {
	const paste, skip = "add to the policy except: ", "to leave out all requests"
	for _, c := range []struct{ match, hosts, want string }{
		{
			"{}", "[{" + routes("prefix: /pub", "path: /pub/a") + "}]",
			"route /pub: " + paste + "[{path_prefix: /pub}]",
		},
		{
			"{}", "[{" + routes("path: /pub/a", "path_separated_prefix: /pub") + "}]",
			"route /pub/a, route /pub: " + paste + "[{path: /pub/a}, {path_prefix: /pub}]",
		},
		{"{}", "[{" + routes("safe_regex: {regex: '/a|/b.*'}", "path: /b/c") + "}]", "route /a|/b.*: " + skip},
		{"{}", "[{" + routes("path: /z", "path: /api/x", "prefix: /ap") + "}]", "route /z, route /ap: " + skip},
		{
			"{}", "[{name: w, domains: ['*.a.test'], " + routes("prefix: /pub") + "}, {domains: [b.c.a.test]}]",
			"route /pub of w: " + skip,
		},
		{
			"{}", "[{name: w, domains: ['*.a.test', b.a.test], " + routes("prefix: /pub") + "}, {domains: [a.test]}]",
			"route /pub of w: " + paste + `[{hosts: ["*.a.test", "b.a.test"], path_prefix: /pub}]`,
		},
		{"{hosts: [b.a.test]}", "[{domains: ['*'], " + routes("prefix: /pub") + "}, {domains: ['*.a.test']}]", ""},
	} {
		if got := probeNotes(t, c.match, c.hosts); !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", c.hosts, got, c.want)
		}
	}
}
