package lint_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

func TestGenerateAndLint_FindAnExemptionByARemovedCredential(t *testing.T) {
	const (
		required = `{endpoint_id: a, match: {}, always: deny, except: {headers: {authorization: {wildcard: "*"}}}`
		partners = `{endpoint_id: b, match: {}, always: deny}, {endpoint_id: a, match: {headers: {x-key: k}}, always: admit, replaces: [b]`
		jwt      = "jwt_authn.v3.JwtAuthentication, rules: [{requires: {allow_missing: {}}}], providers: {a: {issuer: a"
		apiKey   = "api_key_auth.v3.ApiKeyAuth, key_sources: [{header: X-Key}]"
		// This filter may remove a forged credential, so a removed one proves nothing.
		stripping = "{name: strip, typed_config: {" + httpType + "header_mutation.v3.HeaderMutation, mutations: " +
			"{request_mutations: [{remove: authorization}, {remove: x-key}]}}}, "
	)
	// The check header tells of the stripping filter itself, unless authentication removes the header after it.
	for _, c := range []struct{ policies, filter, want string }{
		{required, jwt + "}}", "removed-credential"},
		{required, jwt + ", forward: true}}", "header"},
		{required, jwt + ", from_cookies: [token]}}", "header"},
		{required + ", before_auth: true", jwt + "}}", "header"},
		{partners, jwt + ", from_headers: [{name: X-Key}]}}", "removed-credential"},
		{partners, apiKey + ", forwarding: {hide_credentials: true}", "removed-credential"},
		{partners + ", before_auth: true", apiKey + ", forwarding: {hide_credentials: true}", "header removed-credential"},
		{partners, apiKey, "header"},
	} {
		set := load(t, "domain: mesh\npolicies: ["+c.policies+"}]")
		g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
		if err != nil {
			t.Fatal(err)
		}
		for other, want := range map[string]string{"": "", stripping: c.want} {
			file, err := g.Into([]byte(edited(t, sound, "{name: limits, "+limiter+"}", other+"{name: auth, typed_config: {"+httpType+c.filter+"}}")), nil)
			if err != nil {
				t.Fatal(err)
			}
			notes(t, c.policies+other+c.filter, set, file, want)
			if warnings := strings.Join(g.Warnings, "\n"); strings.Contains(warnings, "a exempts no request") != strings.Contains(want, "removed-credential") {
				t.Errorf("%s behind %s%s: generate says %s", c.policies, other, c.filter, warnings)
			}
			g.Warnings = nil
		}
	}
}
