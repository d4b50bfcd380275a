package generate_test

import (
	"cmp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// inFlowStyle returns a block of the manual as the elements or fields that an httpListener takes.
func inFlowStyle(t *testing.T, block string) string {
	t.Helper()
	var pasted yaml.Node
	kit.Check(t, yaml.Unmarshal([]byte(block), &pasted))
	pasted.Content[0].Style = yaml.FlowStyle
	text := strings.TrimSpace(string(must(yaml.Marshal(pasted.Content[0]))))
	return text[1:len(text)-1] + ","
}

// headerSetUp is a listener. Its fields go in front of the text at.
type headerSetUp struct{ filters, manager, route, at, fields string }

func (h headerSetUp) listener(name, address string) string {
	l := httpListener{fields: "name: " + name + ", address: " + address + ",", filters: h.filters, manager: h.manager, route: h.route}
	return strings.Replace(l.String(), h.at, h.fields+h.at, 1)
}

func (s *site) wantMissedHeader(warnings, text string) {
	s.t.Helper()
	said, passes := s.lint("envoy.yaml")
	wantText(s.t, "generate", warnings, "mistake: listener harmed: "+text)
	wantText(s.t, "lint", strings.Join(strings.Fields(said), " "), "FAIL header listener harmed: "+text)
	if passes || strings.Contains(warnings+said, "mended: the header") {
		s.t.Errorf("lint --strict passes: %t, with\n%s\nand generate says\n%s", passes, said, warnings)
	}
}

func TestHeaders_EachRemedyGivesAPolicyItsKey(t *testing.T) {
	t.Parallel()
	const (
		option   = "{header: {key: x-tenant, value: acme}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}"
		adds     = "request_headers_to_add: [" + option + "], "
		weighted = "weighted_clusters: {clusters: [{weight: 1, name: backend}]}"
		arrival  = `early_header_mutation_extensions: [{name: a, typed_config: {mutations: [{remove: x-tenant}],
			"@type": $TYPE.http.early_header_mutation.header_mutation.v3.HeaderMutation}}],`
		late, gone = "the header x-tenant is set by ", "the header x-tenant is removed by "
	)
	mutation := func(mutations string) string {
		return httpFilter("header_mutation.v3.HeaderMutation", "mutations: {request_mutations: ["+mutations+"]}")
	}
	lua := func(code string) string {
		return httpFilter("lua.v3.Lua", `default_source_code: {inline_string: "function envoy_on_request(h) `+code+` end"}`)
	}
	filter, settings := inFlowStyle(t, excerpt.HeaderFilter.Text(t)), inFlowStyle(t, excerpt.HeaderOnRoute.Text(t))
	set, login := mutation("{append: "+option+"}"), lua("h:headers():replace('x-tenant', 'acme')")
	signer := httpFilter("credential_injector.v3.CredentialInjector", `allow_request_without_credential: true, credential: {name: a,
		typed_config: {"@type": $TYPE.http.injected_credentials.generic.v3.Generic, credential: {name: none, sds_config: {path_config_source: {path: $DIR/none.yaml}}}}}`)
	copies := mutation(`{append: {header: {key: x-tenant, value: "%REQ(x-org)%"}}}`)
	writes := httpFilter("set_metadata.v3.Config", "metadata: [{metadata_namespace: envoy.filters.http.set_metadata, value: {org: acme}}]")
	fromMetadata := mutation(`{append: {header: {key: x-tenant, value: "%DYNAMIC_METADATA(envoy.filters.http.set_metadata:org)%"}}}`)
	onLevel := func(at, route string) [2]headerSetUp {
		return [2]headerSetUp{{route: route, at: at, fields: adds}, {filters: filter, route: route, at: at, fields: settings}}
	}
	for name, c := range map[string]struct {
		setUps                  [2]headerSetUp
		finding, remedy, policy string
		hidesHeader             bool
	}{
		"route":               {setUps: onLevel("match: {prefix", ""), finding: late + "request_headers_to_add of route /"},
		"virtual host":        {setUps: onLevel("name: all", ""), finding: late + "request_headers_to_add of virtual host all"},
		"route configuration": {setUps: onLevel("virtual_hosts", ""), finding: late + "request_headers_to_add of the route configuration"},
		"weighted cluster":    {setUps: onLevel("weight: 1", weighted), finding: late + "request_headers_to_add of weighted cluster backend"},
		"before_auth": {
			setUps: [2]headerSetUp{{filters: login}, {filters: set + login}}, policy: "before_auth: true, ",
			finding: late + "the filter lua.v3.Lua", remedy: "remove before_auth",
		},
		"behind an injector": {
			setUps: [2]headerSetUp{{filters: signer + set}, {filters: set + signer}}, finding: late + "the filter header_mutation", remedy: "move that filter",
		},
		"removed after the login": {
			setUps:  [2]headerSetUp{{filters: login + mutation("{remove: x-tenant}")}, {filters: login, at: "virtual_hosts", fields: "request_headers_to_remove: [x-tenant], "}},
			finding: gone + "the filter header_mutation", remedy: "request_headers_to_remove", hidesHeader: true,
		},
		"removed by Lua": {
			setUps:  [2]headerSetUp{{filters: set + lua("h:headers():remove('x-tenant')")}, {filters: lua("h:headers():remove('x-tenant')") + set}},
			finding: gone + "the filter lua.v3.Lua", remedy: "ahead of the filter that sets it",
		},
		"removed on arrival": {
			setUps: [2]headerSetUp{{manager: arrival}, {manager: arrival, filters: set}}, finding: gone + "early_header_mutation", remedy: "set it again",
		},
		"settings without their filter": {
			setUps:  [2]headerSetUp{{at: "name: all", fields: settings}, {filters: filter, at: "name: all", fields: settings}},
			finding: late + "typed_per_filter_config", remedy: "add a header_mutation filter",
		},
		"metadata copied too early": {
			setUps:  [2]headerSetUp{{filters: fromMetadata + writes}, {filters: writes + fromMetadata}},
			finding: "the metadata of set_metadata, which", remedy: "behind set_metadata",
		},
		"copied too early": {
			setUps: [2]headerSetUp{
				{filters: copies + lua("h:headers():add('x-org', 'acme')")}, {filters: lua("h:headers():add('x-org', 'acme')") + copies},
			},
			finding: "the header x-org, which the filter header_mutation.v3.HeaderMutation copies to x-tenant, is set by", remedy: "copy it while",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, file("endpoint_id: tenant, per: {tenant: {header: x-tenant}}, "+c.policy+daily(2)))
			kit.Write(t, s.dir+"/none.yaml", "resources: []")
			warnings := s.into("envoy.yaml", bootstrapOf("", c.setUps[0].listener("harmed", "$A"), c.setUps[1].listener("mended", "$B")), "--despite-mistakes")
			s.wantMissedHeader(warnings, c.finding)
			wantText(t, "generate", warnings, cmp.Or(c.remedy, "header_mutation filter"))
			s.boot("envoy.yaml")
			s.statuses("429", "/")
			if got := s.b.statuses("200", "/").header.Get("X-Got"); strings.Contains(got, "X-Tenant") == c.hidesHeader {
				t.Errorf("the backend gets %s", got)
			}
			if c.remedy == "" { // The pasted block overwrites a client's value.
				s.b.statuses("200", "/", "x-tenant: forged")
				s.b.statuses("429", "/", "x-tenant: another")
			}
		})
	}
}

func TestHeaders_AKeyThatAFilterOverwritesIsNotTheClientsChoice(t *testing.T) {
	t.Parallel()
	s := newSite(t, file("endpoint_id: tenant, per: {tenant: {header: x-tenant}}, "+daily(2)))
	filter, settings := inFlowStyle(t, excerpt.HeaderFilter.Text(t)), inFlowStyle(t, excerpt.HeaderOnRoute.Text(t))
	byAddress := strings.Replace(settings, "acme", `"%DOWNSTREAM_PEER_URI_SAN%"`, 1)
	for fields, want := range map[string]bool{
		settings: false, "": true, byAddress: true,
		strings.Replace(byAddress, "[", "[{remove: x-tenant}, ", 1):                 false,
		strings.Replace(settings, "OVERWRITE_IF_EXISTS_OR_ADD", "ADD_IF_ABSENT", 1): true,
		strings.Replace(settings, "acme", `"%REQ(x-org)%"`, 1):                      true,
	} {
		warnings := s.into("envoy.yaml", bootstrapOf("", headerSetUp{filters: filter, at: "name: all", fields: fields}.listener("a", "$A")))
		if got := strings.Contains(warnings, "a client can choose the header x-tenant"); got != want {
			t.Errorf("with %s, generate says: %s", fields, warnings)
		}
	}
}

func TestHeaders_AUsageThatAFilterComputesIsReadFromMetadata(t *testing.T) {
	t.Parallel()
	s := newSite(t, file("endpoint_id: header, match: {path: /header}, cost: {response_header: x-used}, "+daily(10),
		"endpoint_id: metadata, match: {path: /metadata}, cost: {response_metadata: 'own:used'}, "+daily(10)))
	computes := httpFilter("lua.v3.Lua", `default_source_code: {inline_string: "function envoy_on_response(h)
		h:headers():replace('x-used', '10') h:streamInfo():dynamicMetadata():set('own', 'used', 10) end"}`)
	s.wantMissedHeader(s.into("envoy.yaml", bootstrapOf("", headerSetUp{filters: computes}.listener("harmed", "$A")), "--despite-mistakes"),
		"the response header x-used is set by the filter lua.v3.Lua only after the limits have read it, so policy header gets")
	s.boot("envoy.yaml")
	s.statuses("200", "/header")
	s.statuses("200", "/metadata")
	labtest.Eventually(t, "the charge", func() bool { return s.send("/metadata").status == 429 })
	s.statuses("200", "/header")
}
