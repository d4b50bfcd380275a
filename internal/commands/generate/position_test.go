package generate_test

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// withKinds returns a bootstrap with a filter of each kind, which is also its name.
func withKinds(kinds string) string {
	fields := map[string]string{
		"jwt_authn":       ", providers: {a: {issuer: a}}",
		"bandwidth_limit": ", enable_mode: REQUEST",
		"header_mutation": ", mutations: {request_mutations: [{append: {header: {key: X-Tenant}}}]}",
		"custom_response": `, action: {typed_config: {"@type": envoy.extensions.http.custom_response.redirect_policy.v3.RedirectPolicy}}`,
	}
	var filters []string
	for kind := range strings.FieldsSeq(kinds) {
		filters = append(filters, "{name: user."+kind+`, typed_config: {"@type": envoy.extensions.filters.http.`+kind+".v3.X"+fields[kind]+"}}")
	}
	return bootstrapWith("", httpAt("edge", "0.0.0.0:80", "app", filters...))
}

const (
	byCredential = "per: {key: {header: authorization}}, fail_mode: fail_closed"
	byTenant     = "per: {key: {header: x-tenant}}, fail_mode: fail_open"
	byUsage      = "cost: {response_header: x-used}, fail_mode: fail_closed"
)

func TestInto_PutsTheLimitsAheadOfCachesAndSigners(t *testing.T) {
	name := regexp.MustCompile(`\bname: (?:user\.(\w+)|ratelimit\.generated(\.early|\.response)?(?:,| #|\n))`)
	for _, c := range []struct{ fields, kinds, order, warning string }{
		{quietly, "cors jwt_authn buffer", "cors jwt_authn buffer late", ""},
		{quietly, "cors jwt_authn cache buffer", "cors jwt_authn late cache buffer", "user.buffer holds the body"},
		{byCredential, "credential_injector cache_v2", "late credential_injector cache_v2", ""},
		{byUsage, "aws_request_signing buffer", "late aws_request_signing buffer .response", "user.aws_request_signing holds the body"},
		{byUsage, "cache aws_lambda", "late cache .response aws_lambda", "user.aws_lambda holds the body"},
		{quietly + ", before_auth: true", "cache jwt_authn", ".early late cache jwt_authn", "count the requests that it rejects"},
		{quietly, "cache cors", "late cache cors", "no CORS headers: move user.cors ahead of user.cache"},
		{quietly, "cache grpc_json_transcoder", "late cache grpc_json_transcoder", "only after transcoding"},
		{byTenant, "cache header_mutation", "late cache header_mutation", "x-tenant is set by the filter user.header_mutation only after"},
		{strings.Replace(byClaim, "org}", "org, if_missing: deny}", 1), "credential_injector jwt_authn cache", "credential_injector jwt_authn late cache", ""},
		{
			"match: {claims: {a: b}}, " + byCredential, "credential_injector jwt_authn", "credential_injector jwt_authn late",
			"replaces the header authorization",
		},
		{quietly, "admission_control", "admission_control late", "rejects other requests"},
		{byTenant, "admission_control", "admission_control late", "denials of gRPC calls"},
		{quietly, "jwt_authn bandwidth_limit", "jwt_authn late bandwidth_limit", ""},
		{beforeAuth, "bandwidth_limit bandwidth_limit", ".early late bandwidth_limit bandwidth_limit", ""},
		{quietly, "bandwidth_limit cache cors", "late bandwidth_limit cache cors", "move user.cors ahead of user.cache"},
		{quietly, "bandwidth_limit cors", "bandwidth_limit cors late", "move user.bandwidth_limit directly ahead of the router"},
		{quietly, "custom_response", "custom_response late", "as a second request"},
	} {
		out, warnings := intoRun{fields: c.fields}.on(t, withKinds(c.kinds))
		filters, _, _ := strings.Cut(out, "name: router")
		var order []string
		for _, found := range name.FindAllStringSubmatch(filters[strings.Index(filters, "http_filters"):], -1) {
			if found[1]+found[2] == "" {
				found[1] = "late"
			}
			order = append(order, found[1]+found[2])
		}
		if got := strings.Join(order, " "); got != c.order {
			t.Errorf("%s with %s: got %s, want %s", c.kinds, c.fields, got, c.order)
		}
		wantWarning(t, c.kinds, warnings, c.warning)
	}
}

func TestInto_PutsTheLimitsAheadOfABandwidthLimitOnlyForRequests(t *testing.T) {
	for _, c := range []struct {
		own, onRoute string
		isAhead      bool
	}{
		{"RESPONSE", "RESPONSE", false},
		{"DISABLED", "REQUEST", true},
		{"REQUEST_AND_RESPONSE", "DISABLED", true},
	} {
		out := mustInsert(t, quietly, strings.NewReplacer("REQUEST", c.own, "route: {",
			"typed_per_filter_config: {user.bandwidth_limit: {enable_mode: "+c.onRoute+"}}, route: {").Replace(withKinds("bandwidth_limit")))
		if got := strings.Index(out, "ratelimit.v3.RateLimit") < strings.Index(out, "name: user.bandwidth_limit"); got != c.isAhead {
			t.Errorf("%+v: the limits are ahead: %t", c, got)
		}
	}
}

func TestInto_RejectsClaimsThatAreVerifiedBehindACache(t *testing.T) {
	_, _, err := intoRun{fields: byClaim}.try(t, withKinds("cache jwt_authn"))
	if err == nil || !strings.Contains(err.Error(), "move user.jwt_authn ahead of user.cache") {
		t.Errorf("got %v", err)
	}
}

func TestInto_NotesNoHeaderThatOnlyALaterFilterMayRemove(t *testing.T) {
	if out := mustInsert(t, byTenant, withKinds("cache")); strings.Contains(out, "sent.x-tenant") {
		t.Errorf("x-tenant is noted:\n%s", out)
	}
}

func TestEnvoyGateway_WarnsOfFiltersThatRunAheadOfTheLimits(t *testing.T) {
	const policies = "{domain: mesh, policies: [{endpoint_id: a, token_bucket: {rate: 1/s}, " + byTenant + "}]}"
	const cache = `jsonPatches: [{operation: {value: {typed_config: {"@type": envoy.extensions.filters.http.cache.v3.CacheConfig}}}}]`
	sets := ownPolicy("SecurityPolicy", "s", "extAuth: {http: {headersToBackend: [x-tenant]}}")
	for object, want := range map[string]string{
		ownPolicy("EnvoyPatchPolicy", "p", cache):                                              "adds a cache",
		ownPolicy("EnvoyPatchPolicy", "p", ""):                                                 "",
		ownPolicy("BackendTrafficPolicy", "p", "responseOverride: [{redirect: {path: {}}}]"):   "second request",
		ownPolicy("BackendTrafficPolicy", "p", "responseOverride: [{response: {}}]"):           "",
		sets + ownPolicy("HTTPRouteFilter", "p", "credentialInjection: {header: X-Tenant}"):    "into the header x-tenant",
		ownPolicy("HTTPRouteFilter", "p", "credentialInjection: {credential: {valueRef: {}}}"): "",
	} {
		_, warnings, err := gatewayRun{policies: policies, manifests: configMap("") + plainClass + gateway("a", http80) + object}.run(t)
		if err != nil {
			t.Fatal(err)
		}
		wantWarning(t, object, strings.Join(warnings, "\n"), want)
	}
}

func TestEnvoyGateway_ReadsOnlyTheNoteOfAHeaderWithAnInjectedCredential(t *testing.T) {
	set, err := policy.Parse("p.yaml", []byte("{domain: mesh, policies: [{endpoint_id: a, token_bucket: {rate: 1/s}, "+byTenant+"}]}"))
	if err != nil {
		t.Fatal(err)
	}
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
	var m generate.Manifests
	injects := ownPolicy("HTTPRouteFilter", "p", "credentialInjection: {header: X-Tenant}")
	if err := errors.Join(err, m.Read([]byte(plainClass+gateway("a", http80)+injects))); err != nil {
		t.Fatal(err)
	}
	out, err := g.EnvoyGateway(&m, "", nil)
	_, late, _ := strings.Cut(out, "name: ratelimit.generated # ")
	if err != nil || late == "" || strings.Contains(late, "request.headers['x-tenant']") || strings.Contains(late, `header_name: "x-tenant"`) {
		t.Errorf("got %v and\n%s", err, late)
	}
}
