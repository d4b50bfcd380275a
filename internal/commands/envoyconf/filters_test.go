package envoyconf_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// summary returns what a filter does about authentication and credentials.
func summary(f *envoyconf.Filter) string {
	var words []string
	if f.Authenticates {
		words = append(words, "authenticates")
	} else if f.MayAuthenticate {
		words = append(words, "may authenticate")
	}
	for _, header := range f.SignedHeaders {
		words = append(words, "signs "+header)
	}
	for _, removed := range f.RemovedCredentials {
		words = append(words, "removes "+removed.Header)
	}
	return strings.Join(words, ", ")
}

func TestFilter_IsReadDifferentlyOnlyAsListed(t *testing.T) {
	typed := func(kind, fields string) string {
		return fmt.Sprintf(`{"@type": envoy.extensions.filters.http.%s.v3.X, %s}`, kind, fields)
	}
	jwt := typed("jwt_authn", "providers: {a: {}}")
	injector := typed("credential_injector", "credential: {typed_config: {header: x-key}}")
	const verifies = "authenticates, removes authorization"
	for _, c := range []struct{ fields, generate, lint string }{
		{"typed_config: " + jwt, verifies, verifies},
		{"typed_config: " + injector, "signs x-key", "signs x-key"},
		{"typed_config: " + typed("lua", "inline_code: filters.http.oauth2.v3"), "may authenticate", "authenticates"},
		{"name: envoy.filters.http.ext_authz", "authenticates", ""},
		{"name: envoy.filters.http.jwt_authn", "authenticates", "authenticates"},
		{`typed_config: {"@type": acme.Filter}`, "may authenticate", ""},
		{"typed_config: " + typed("composite", "action: "+injector), "signs x-key", "signs authorization"},
		{"typed_config: " + typed("composite", "action: "+jwt), verifies, "authenticates"},
		{`typed_config: {"@type": google.protobuf.Struct, value: ` + jwt + "}", verifies, "authenticates"},
	} {
		documents, err := envoyconf.Read([]byte("{" + c.fields + "}"))
		if err != nil {
			t.Fatal(err)
		}
		element := documents[0].Content[0]
		if got := summary(envoyconf.FilterForGenerate(element)); got != c.generate {
			t.Errorf("%s for generate: got %q, want %q", c.fields, got, c.generate)
		}
		if got := summary(envoyconf.FilterForLint(element, false)); got != c.lint {
			t.Errorf("%s for lint: got %q, want %q", c.fields, got, c.lint)
		}
	}
}
