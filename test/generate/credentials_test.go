package generate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// The recipe "401 if a header is missing" works behind jwt_authn, or else lint says that it does not.
func TestARemovedToken_ExemptsUnlessAnotherFilterMayRemoveIt(t *testing.T) {
	t.Parallel()
	const recipe = `domain: shop
policies:
- {endpoint_id: required, match: {}, always: deny, except: {headers: {authorization: {wildcard: "*"}}}, response: {status: 401}}
`
	const stripping = `- name: strip
  typed_config:
    "@type": $TYPE.filters.http.lua.v3.Lua
    default_source_code: {inline_string: 'function envoy_on_request(r) r:headers():remove("x-internal") end'}`
	for filters, want := range map[string]int{"": 200, stripping: 401} {
		s := setup{filters: filters}.start(t, recipe)
		s.want("401", "/claim")
		s.want(fmt.Sprint(want), "/claim", s.bearer("sub", "ann"))
		out, _, _ := s.run("lint", kit.TempFile(t, "envoy.yaml", s.config)) // The file has other findings.
		if strings.Contains(out, "removed-credential") != (want == 401) {
			t.Errorf("a valid token gets %d, and lint says:\n%s", want, out)
		}
	}
}
