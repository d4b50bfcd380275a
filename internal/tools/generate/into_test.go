package generate_test

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/tools/generate"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const usersFile = `# The edge.

static_resources:
  listeners:
    # Public traffic.
    - name: public
      address: {socket_address: {address: 127.0.0.1, port_value: 80}}
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.HttpConnectionManager
                stat_prefix: edge # for dashboards

                http_filters: &filters
                  - name: jwt
                    typed_config: {"@type": type.googleapis.com/envoy.JwtAuthentication, providers: {a: {issuer: a}, b: {payload_in_metadata: claims}}}
                  # Always last.
                  - name: router
                # The end of the manager.

    - {name: second, filter_chains: {filters: [{typedConfig: {"@type": x.HttpConnectionManager, httpFilters: [{name: router}]}}]}}

  clusters:
    # Ours.
    - name: backend
# The end.
`

const (
	byPath  = "match: {path_prefix: /ocr}, per: {ip: client_address}, fail_mode: fail_closed"
	byClaim = "per: {org: {jwt_claim: org}}, fail_mode: fail_open"
)

func insert(t *testing.T, fields, file string, listeners ...string) (string, error) {
	t.Helper()
	set, err := policy.Parse("p.yaml", []byte("{domain: mesh, policies: [{endpoint_id: a, token_bucket: {rate: 1/s}, "+fields+"}]}"))
	if err != nil {
		t.Fatal(err)
	}
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
	if err != nil {
		t.Fatal(err)
	}
	return g.Into([]byte(file), listeners)
}

func mustInsert(t *testing.T, fields, file string, listeners ...string) string {
	t.Helper()
	out, err := insert(t, fields, file, listeners...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestInto_KeepsCommentsAndIsIdempotent(t *testing.T) {
	var data any
	if err := yaml.Unmarshal([]byte(usersFile), &data); err != nil {
		t.Fatal(err)
	}
	asJSON, _ := json.Marshal(data)
	for name, file := range map[string]string{
		"YAML": usersFile, "JSON": string(asJSON), "Windows": "\ufeff" + strings.ReplaceAll(usersFile, "\n", "\r\n"),
		"an alias":                strings.Replace(usersFile, "[{name: router}]", "*filters", 1),
		"text with an empty line": usersFile + "text: |\n  one\n\n  two\n",
	} {
		once := mustInsert(t, byPath, file)
		if diff := cmp.Diff(once, mustInsert(t, byPath, once)); diff != "" {
			t.Errorf("%s: the second run changed the file:\n%s", name, diff)
		}
		for _, kept := range regexp.MustCompile(`# [\w .]+|one\n\n  two`).FindAllString(file, -1) {
			if !strings.Contains(once, kept) {
				t.Errorf("%s: %q is lost", name, kept)
			}
		}
		if json.Valid([]byte(file)) != json.Valid([]byte(once)) || strings.Count(once, "body_format_override") != 2 {
			t.Errorf("%s: want both listeners edited, in the same format:\n%s", name, once)
		}
	}
}

func TestInto_ReplacesWhatItGeneratedBeforeAndKeepsTLS(t *testing.T) {
	first := mustInsert(t, byClaim, usersFile, "80")
	for _, want := range []string{"{issuer: a, payload_in_metadata: payload}", "['payload']['org']", "['claims']['org']", ".fail_open"} {
		if !strings.Contains(first, want) {
			t.Errorf("%s is missing in:\n%s", want, first)
		}
	}
	const tls = "    transport_socket: {name: tls}\n"
	second := mustInsert(t, byPath, strings.Replace(first, "    connect_timeout", tls+"    connect_timeout", 1), "public")
	if strings.Contains(second, "'org'") || !strings.Contains(second, tls) || strings.Count(second, "status_code: 503") != 1 {
		t.Errorf("want only the new policy, and TLS:\n%s", second)
	}
}

func TestInto_SaysWhyItCannotEditAFile(t *testing.T) {
	withFilter := func(domain string) string {
		return strings.Replace(usersFile, "[{name: router}]", `[{name: old, typed_config: {"@type": x.ratelimit.v3.RateLimit, domain: `+domain+`}}, {name: router}]`, 1)
	}
	for _, c := range []struct{ fields, file, listeners, want string }{
		{byPath, "", "", "want a configuration of Envoy"},
		{byPath, "a: [", "", "line 1"},
		{byPath, "dynamic_resources: {}", "", "leave out --into"},
		{byPath, usersFile + "---\na: b", "", "several YAML documents"},
		{byPath, usersFile, "public nope", `name or port "nope"`},
		{byClaim, usersFile, "", "listener second: jwt_claim needs a jwt_authn filter"},
		{byPath, withFilter("mesh"), "", "the filter old uses the domain"},
		{byPath, strings.Replace(usersFile, "[{name: router}]", "*filters, use_remote_address: true", 1), "", "shared by a YAML alias"},
		{
			byPath + ", cost: {response_header: x-used}",
			strings.Replace(usersFile, "stat_prefix: edge", "route_config: {response_headers_to_remove: [X-Used]}", 1), "", "keep the header",
		},
	} {
		if _, err := insert(t, c.fields, c.file, strings.Fields(c.listeners)...); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want an error with %q", err, c.want)
		}
	}
}
