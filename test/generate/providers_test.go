package generate_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const (
	byUser = `{domain: shop, policies: [{endpoint_id: user, per: {user: {jwt_claim: sub}},
		sliding_window: {limit: 2, window: 1d}, fail_mode: fail_closed}]}`
	usualPayload = "payload_in_metadata: payload,"
	isAdmin      = `{permissions: [{any: true}], principals: [{sourced_metadata: {metadata_matcher: {
		filter: envoy.filters.http.jwt_authn, path: [{key: payload}, {key: role}], value: {string_match: {exact: admin}}}}}]}`
)

// provider returns a JWT provider for the issuer with its name.
func provider(name, fields string) string {
	return fmt.Sprintf("%s: {%s issuer: %[1]s, local_jwks: {filename: $DIR/jwks.json}},", name, fields)
}

func jwtFilter(requires, providers string) string {
	return httpFilter("jwt_authn.v3.JwtAuthentication",
		"providers: {"+providers+"}, rules: [{match: {prefix: /}, requires: {"+requires+"}}]")
}

func (s *site) adminToken(issuer, subject string) string {
	return must(s.issuer.Sign(map[string]any{"iss": issuer, "sub": subject, "role": "admin"}))
}

// lint returns what lint --strict prints for a file, and whether that passes.
func (s *site) lint(name string) (said string, passes bool) {
	out, errs, err := s.run("lint", "--strict", filepath.Join(s.dir, name))
	return out + errs, err == nil
}

func wantText(t testing.TB, what, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("%s lacks %q:\n%s", what, want, got)
	}
}

// staffAndCustomers has a rule that lets only admins past /shop.
func staffAndCustomers(ofCustomers string) string {
	return bootstrapOf("", httpListener{
		filters: jwtFilter("requires_any: {requirements: [{provider_name: staff}, {provider_name: customers}]}",
			provider("staff", usualPayload)+provider("customers", ofCustomers)) +
			httpFilter("rbac.v3.RBAC", "rules: {policies: {admins: "+isAdmin+
				", shop: {permissions: [{url_path: {path: {exact: /shop}}}], principals: [{any: true}]}}}"),
	})
}

func TestProviders_ARuleOnOneProviderDoesNotTrustAnother(t *testing.T) {
	t.Parallel()
	s := newSite(t, byUser)
	wantText(t, "generate", s.into("envoy.yaml", staffAndCustomers("")), "write payload_in_metadata: payload in customers")
	first := s.generated["envoy.yaml"]
	if s.again("envoy.yaml"); s.generated["envoy.yaml"] != first {
		t.Errorf("a second run has changed the file:\n%s", s.generated["envoy.yaml"])
	}
	if said, passes := s.lint("envoy.yaml"); !passes || strings.Contains(said, "payload") {
		t.Errorf("lint says:\n%s", said)
	}
	s.boot("envoy.yaml")
	s.want("200 1", "/admin", "authorization: Bearer "+s.adminToken("staff", "ann"))
	s.want("403", "/admin", "authorization: Bearer "+s.adminToken("customers", "bob"))
	s.want("200 1, 200 0, 429", "/shop", "authorization: Bearer "+s.adminToken("customers", "bob"))
	if said := s.again("envoy.yaml", "--remove"); said != "" || s.generated["envoy.yaml"] != s.variables.Replace(staffAndCustomers("")) {
		t.Errorf("--remove says %q, and leaves:\n%s", said, s.generated["envoy.yaml"])
	}
}

func TestProviders_TheToolsFindWhatAnEarlierReleaseHasOpened(t *testing.T) {
	t.Parallel()
	s := newSite(t, byUser)
	s.serve(staffAndCustomers(usualPayload)) // This is what 0.12.0 makes of the file.
	s.want("200 1", "/admin", "authorization: Bearer "+s.adminToken("customers", "bob"))
	said, passes := s.lint("envoy.yaml")
	if !passes {
		t.Error("lint --strict fails a file whose author may have chosen one key")
	}
	all := []string{said, s.again("envoy.yaml"), s.again("envoy.yaml", "--remove")}
	said, _ = s.lint("envoy.yaml")
	for i, said := range append(all, said) {
		what := []string{"lint", "generate", "--remove", "lint after --remove"}[i]
		wantText(t, what, said, "the filter rbac.v3.RBAC reads the metadata payload, which has the claims of any of the JWT providers customers, staff")
		wantText(t, what, said, "Delete it from each provider that must not be trusted")
	}
}

// With one key for both providers, as up to 0.12.0, a request counts by the token that Envoy verifies last.
func TestProviders_ARequestWithTwoTokensKeepsItsBucket(t *testing.T) {
	t.Parallel()
	s := newSite(t, byUser)
	const apps, people = "provider_name: apps", "provider_name: people"
	var (
		listeners []any
		checks    []func(warnings string)
	)
	for _, requires := range []string{
		"requires_all: {requirements: [{" + apps + "}, {" + people + "}]}",
		"requires_all: {requirements: [{" + people + "}, {" + apps + "}]}", "allow_missing: {}", "in two filters",
	} {
		for _, header := range []string{"a-token", "z-token"} {
			at := kit.Addresses(t, 2)
			for i, key := range []string{usualPayload, ""} {
				a, b := provider("apps", usualPayload), provider("people", key+"from_headers: [{name: "+header+"}],")
				l := httpListener{fields: "address: {socket_address: " + kit.SocketAddress(at[i]) + "},", filters: jwtFilter(requires, a+b)}
				if requires == "in two filters" {
					l.filters = jwtFilter(apps, a) + jwtFilter(people, b)
				}
				listeners = append(listeners, l)
			}
			checks = append(checks, func(warnings string) {
				wantText(t, "generate", warnings, kit.Port(at[0])+": in a request with two tokens")
				tokens := []string{"authorization: Bearer " + s.adminToken("apps", "app"+at[0]), header + ": " + s.adminToken("people", at[0])}
				got := fmt.Sprint(client{t: t, addr: at[0]}.send("/", tokens...), ", ", client{t: t, addr: at[1]}.send("/", tokens...))
				if got != "200 1, 200 0" {
					t.Errorf("%s with %s: got %s, want both requests in one bucket", requires, header, got)
				}
			})
		}
	}
	warnings := s.into("envoy.yaml", bootstrapOf("", listeners...))
	s.boot("envoy.yaml")
	for _, check := range checks {
		check(warnings)
	}
}

func TestProviders_GenerateWarnsOfARuleThatStartsToSeeClaims(t *testing.T) {
	t.Parallel()
	s := newSite(t, byUser)
	listener := func(fields, key string) httpListener {
		return httpListener{fields: fields, filters: jwtFilter("provider_name: staff", provider("staff", key)) +
			httpFilter("rbac.v3.RBAC", "rules: {action: DENY, policies: {admins: "+isAdmin+"}}")}
	}
	warnings := s.into("envoy.yaml", bootstrapOf("",
		listener("name: warned, address: $A,", ""), listener("name: mended, address: $B,", "payload_in_metadata: claims,")))
	wantText(t, "generate", warnings, "listener warned: the filter rbac.v3.RBAC reads the metadata payload, which the JWT provider staff now writes")
	if strings.Contains(warnings, "mended") {
		t.Errorf("with another key, generate says %s", warnings)
	}
	s.boot("envoy.yaml")
	s.want("403", "/", "authorization: Bearer "+s.adminToken("staff", "ann"))
	s.b.want("200 1", "/", "authorization: Bearer "+s.adminToken("staff", "ann"))
}

func TestProviders_TheToolsNameAScriptThatTrustsEveryProvider(t *testing.T) {
	t.Parallel()
	s := newSite(t, byUser)
	listener := func(fields, payloads string) httpListener {
		code := `function envoy_on_request(h) local all = h:streamInfo():dynamicMetadata():get("envoy.filters.http.jwt_authn") or {}
			if not (` + payloads + `) then h:respond({[":status"] = "403"}, "") end end`
		return httpListener{fields: fields, filters: jwtFilter("allow_missing: {}", provider("staff", "payload_in_metadata: staff,")+provider("customers", "")) +
			httpFilter("lua.v3.Lua", fmt.Sprintf("default_source_code: {inline_string: %q}", code))}
	}
	warnings := s.into("envoy.yaml", bootstrapOf("",
		listener("name: warned, address: $A,", "(function() for _ in pairs(all) do return true end end)()"),
		listener("name: mended, address: $B,", "all.staff")))
	wantText(t, "generate", warnings, "listener warned: the filter lua.v3.Lua reads all metadata of jwt_authn, which now has the claims of the JWT provider customers")
	said, _ := s.lint("envoy.yaml")
	wantText(t, "lint", said, "listener warned: the filter lua.v3.Lua reads payload and all other metadata")
	if strings.Contains(warnings+said, "mended") {
		t.Errorf("of a script that names its key, the tools say %s%s", warnings, said)
	}
	s.boot("envoy.yaml")
	s.statuses("200", "/", "authorization: Bearer "+s.adminToken("customers", "bob"))
	s.b.statuses("403", "/", "authorization: Bearer "+s.adminToken("customers", "bob"))
}
