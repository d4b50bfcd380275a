package envoyconf_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

func TestExposedClusters(t *testing.T) {
	const (
		byHeader = "{name: a, route: {cluster_header: x}}"
		plain    = "{name: a, route: {cluster: app}}"
		mirror   = "request_mirror_policies: [{cluster_header: x}], "
		guard    = "http_filters: [{name: " + envoyconf.ClusterGuard + "}], "
		ourName  = "{name: x, string_match: {contains: ratelimit.generated}}"
		rejects  = "{match: {prefix: /, headers: [" + ourName + "]}, direct_response: {status: 503}}, "
	)
	filter := func(kind, fields string) string {
		return `http_filters: [{name: own, typed_config: {"@type": envoy.extensions.filters.http.` + kind + ", " + fields + "}}], "
	}
	mutates := func(mutation string) string {
		return filter("header_mutation.v3.HeaderMutation", "mutations: {request_mutations: ["+mutation+"]}")
	}
	// Want has the routes and the header of each harm. It ends with "?" if the header may be trusted.
	for name, c := range map[string]struct{ manager, table, host, routes, want string }{
		"a named cluster":      {routes: plain},
		"a route":              {routes: byHeader, want: "route a: x"},
		"a weighted cluster":   {routes: "{name: a, route: {weighted_clusters: {clusters: [{name: app}, {cluster_header: x}]}}}", want: "route a: x"},
		"a header twice":       {host: mirror, routes: byHeader, want: "route a: x"},
		"a header in between":  {host: mirror, routes: "{name: a, route: {weighted_clusters: {clusters: [{cluster_header: y}, {cluster_header: x}]}}}", want: "route a: x; route a: y"},
		"several routes":       {routes: "{name: b, route: {cluster_header: y}}, " + byHeader + ", {name: c, route: {cluster_header: x}}", want: "route a, route c: x; route b: y"},
		"the guard":            {manager: guard, routes: byHeader},
		"a guarded mirror":     {manager: guard, routes: "{name: a, route: {" + mirror + "cluster: app}}", want: "route a: x"},
		"a host's mirror":      {host: mirror, routes: plain, want: "route a: x"},
		"a table's mirror":     {table: mirror, routes: plain, want: "route a: x"},
		"a mirror is replaced": {table: mirror, host: "request_mirror_policies: [{cluster: app}], ", routes: plain},
		"a direct response":    {host: mirror, routes: "{direct_response: {status: 200}}"},

		"the remedy":                 {routes: rejects + byHeader},
		"the remedy comes too late":  {routes: byHeader + ", " + rejects, want: "route a: x"},
		"it covers only one path":    {routes: strings.Replace(rejects, "prefix: /", "prefix: /b", 1) + byHeader, want: "route a: x"},
		"it tests a second header":   {routes: strings.Replace(rejects, ourName, ourName+", {name: y}", 1) + byHeader, want: "route a: x"},
		"it tests another header":    {routes: strings.Replace(rejects, "name: x", "name: y", 1) + byHeader, want: "route a: x"},
		"it rejects another cluster": {routes: strings.Replace(rejects, "ratelimit.generated", "admin", 1) + byHeader, want: "route a: x"},
		"it forwards":                {routes: strings.Replace(rejects, "direct_response: {status: 503}", "route: {cluster: app}", 1) + byHeader, want: "route a: x"},
		"the route tests the header": {routes: "{match: {prefix: /, headers: [{name: x, exact_match: app}]}, route: {cluster_header: x}}"},

		"a filter sets it":        {manager: mutates("{append: {header: {key: x, value: app}}}"), routes: byHeader, want: "route a: x?"},
		"a filter removes it":     {manager: mutates("{remove: x}"), routes: byHeader, want: "route a: x?"},
		"it removes another":      {manager: mutates("{remove: y}"), routes: byHeader, want: "route a: x"},
		"unknown code":            {manager: filter("ext_authz.v3.ExtAuthz", "grpc_service: {}"), routes: byHeader, want: "route a: x?"},
		"an early mutation":       {manager: "early_header_mutation_extensions: [{mutations: [{remove: x}]}], ", routes: byHeader, want: "route a: x?"},
		"that of another":         {manager: "early_header_mutation_extensions: [{mutations: [{remove: y}]}], ", routes: byHeader, want: "route a: x"},
		"any authority":           {host: `domains: ["*"], `, routes: `{name: a, route: {cluster_header: ":authority"}}`, want: "route a: :authority"},
		"a listed authority":      {host: "domains: [shop], ", routes: `{name: a, route: {cluster_header: ":authority"}}`, want: "route a: :authority?"},
		"a header of such a host": {host: "domains: [shop], ", routes: byHeader, want: "route a: x"},
	} {
		documents, err := envoyconf.Read([]byte("{" + c.manager + "route_config: {" + c.table + "virtual_hosts: [{" + c.host + "routes: [" + c.routes + "]}]}}"))
		if err != nil {
			t.Fatal(name, err)
		}
		manager := documents[0].Content[0]
		chain := envoyconf.Chain{Manager: manager, Routes: envoyconf.Get(manager, "route_config")}
		for _, element := range envoyconf.FindAll(manager, "http_filters") {
			chain.Filters = append(chain.Filters, envoyconf.FilterForGenerate(element))
		}
		var got []string
		for _, h := range chain.ExposedClusters() {
			text := exposure.ReplaceAllString(h.Problem, "$1: $2")
			if h.Certainty != envoyconf.Certain {
				text += "?"
			}
			got = append(got, text)
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

var exposure = regexp.MustCompile(`^a cluster_header applies to (.*), so .* in (\S+) reaches .*`)
