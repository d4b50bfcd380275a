package lint_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

func TestRun_FindsFiltersOnTheWrongSideOfTheLimits(t *testing.T) {
	set := load(t, "{domain: mesh, policies: [{endpoint_id: a, per: {key: {header: x-key}}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}]}")
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
	if err != nil {
		t.Fatal(err)
	}
	filter := func(kind string) string { return "{name: own, typed_config: {" + httpType + kind + "}}" }
	const (
		cache    = "cache.v3.CacheConfig"
		injector = "credential_injector.v3.CredentialInjector"
		page     = `custom_response.v3.CustomResponse, action: {"@type": envoy.extensions.http.custom_response.redirect_policy.v3.RedirectPolicy}`
	)
	for _, c := range []struct {
		ahead  string
		behind []string
		want   string
	}{
		{"buffer.v3.Buffer", []string{cache, injector}, ""},
		{cache, nil, "is behind the cache own"},
		{injector, nil, ""},
		{injector + ", credential: {typed_config: {header: X-Key}}", nil, "replaces the header x-key"},
		{"buffer.v3.Buffer", []string{cache, "cors.v3.Cors"}, "no CORS headers"},
		{"buffer.v3.Buffer", []string{cache, "grpc_json_transcoder.v3.GrpcJsonTranscoder"}, "after transcoding"},
		{"buffer.v3.Buffer", []string{injector, "lua.v3.Lua"}, "does not see the headers"},
		{"admission_control.v3.AdmissionControl", nil, "rejects other requests"},
		{page, nil, "second request"},
	} {
		behind := ""
		for _, kind := range c.behind {
			behind += "- " + filter(kind) + "\n"
		}
		file := edited(t, g.Envoy(), "# Your own filters", "- "+filter(c.ahead)+"\n#", "# The router", behind+"#")
		report, err := run(t, set, file)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, r := range report.Results {
			if r.Check == "position" && r.Remedy != "" {
				got += r.Reason
			}
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s ahead and %s behind: got %q, want %q", c.ahead, c.behind, got, c.want)
		}
	}
}
