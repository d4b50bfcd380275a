//go:build slow

package generate_test

import (
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const typePrefix = `"@type": type.googleapis.com/envoy.extensions.`

// startWithLast runs a policy beside some filters of the user's that stand directly before the router.
func startWithLast(t *testing.T, policy string, filters ...string) (client, *lab.Service) {
	t.Helper()
	policies, at := kit.TempFile(t, "policies.yaml", file(policy)), kit.Addresses(t, 2)
	service := kit.Service(t, kit.Address(t), policies, kit.Redis(t))
	const router, item = "{name: router,", "\n          - "
	base := strings.NewReplacer(
		router, strings.Join(filters, item)+item+router,
		"  clusters:", "  secrets: [{name: backend, generic_secret: {secret: {inline_string: shared}}}]\n  clusters:",
	).Replace(kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Authorization", r.Header.Get("Authorization"))
		backend(w, r)
	}))))
	kit.Envoy(t, at[0], kit.Generate(t, kit.Binary(t), policies, service.GRPC, base))
	return client{t: t, addr: at[1]}, service
}

const cacheFilter = "{name: cache, typed_config: {" + typePrefix + "filters.http.cache.v3.CacheConfig, " +
	"typed_config: {" + typePrefix + "http.cache.simple_http_cache.v3.SimpleHttpCacheConfig}}}"

func TestPosition_LimitsHoldBesideACache(t *testing.T) {
	c, service := startWithLast(t, "endpoint_id: all, match: {}, "+daily(3), cacheFilter)
	for i, want := range []string{"200 2", "200 1", "200 0", "429"} {
		c.want(want, fmt.Sprint("/search?q=", i))
	}
	kit.Check(t, service.Kill())
	c.want("503", "/search?q=down")
}

func TestPosition_ACacheAheadOfTheLimitsBypassesThemAsLintSays(t *testing.T) {
	policies := kit.TempFile(t, "policies.yaml", file("endpoint_id: all, match: {}, "+daily(1)))
	at, service := kit.Addresses(t, 2), kit.Service(t, kit.Address(t), policies, kit.Redis(t))
	base := kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(backend)))
	config := kit.Generate(t, kit.Binary(t), policies, service.GRPC, base)
	limits := regexp.MustCompile(`(?m)^ *- \{?name: ratelimit\.generated[ ,]`).FindString(config)
	margin, _, _ := strings.Cut(limits, "-")
	config = strings.Replace(config, limits, margin+"- "+cacheFilter+"\n"+limits, 1)

	kit.Envoy(t, at[0], config)
	client{t: t, addr: at[1]}.want("200, 200, 200", "/search")
	out, err := exec.CommandContext(t.Context(), kit.Binary(t), "lint", kit.TempFile(t, "envoy.yaml", config)).Output()
	if err == nil || !strings.Contains(string(out), "position") {
		t.Errorf("lint ends with %v and says:\n%s", err, out)
	}
}

func TestPosition_UsageIsReadBeforeALaterFilterRemovesIt(t *testing.T) {
	const hide = "{name: hide, typed_config: {" + typePrefix + "filters.http.header_mutation.v3.HeaderMutation, " +
		"mutations: {response_mutations: [{remove: x-used}]}}}"
	c, _ := startWithLast(t, "endpoint_id: all, match: {}, cost: {response_header: x-used}, "+daily(1_000_000), cacheFilter, hide)
	if r := c.send("/", "x-used: 1000000"); r.status != http.StatusOK || r.header.Get("X-Used") != "" {
		t.Fatalf("got %v with %v", r, r.header)
	}
	c.await("429", "/", "x-used: 0")
}

func TestPosition_TheKeyIsTheClientsCredential(t *testing.T) {
	for credential, filter := range map[string]string{
		"shared": "credential_injector.v3.CredentialInjector, overwrite: true, credential: {name: generic, typed_config: {" +
			typePrefix + "http.injected_credentials.generic.v3.Generic, credential: {name: backend}}}",
		"AWS4-HMAC-SHA256": "aws_request_signing.v3.AwsRequestSigning, service_name: s3, region: us-east-1, credential_provider: " +
			"{custom_credential_provider_chain: true, inline_credential: {access_key_id: EXAMPLE, secret_access_key: example}}",
	} {
		t.Run(credential, func(t *testing.T) {
			t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
			c, _ := startWithLast(t, "endpoint_id: all, match: {}, per: {key: {header: authorization}}, "+daily(1),
				"{name: sign, typed_config: {"+typePrefix+"filters.http."+filter+"}}")
			c.want("200 0, 429", "/", "authorization: ann")
			got := c.want("200 0", "/", "authorization: bob").header.Get("X-Authorization")
			if !strings.HasPrefix(got, credential) || strings.Contains(got, "ratelimit") {
				t.Errorf("the backend has got the credential %q", got)
			}
		})
	}
}
