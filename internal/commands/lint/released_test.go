package lint_test

import (
	"os"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// released returns a file that commit c859401 has generated, and the policies for which it did.
func released(t *testing.T, name string) (file, policies string) {
	t.Helper()
	text, err := os.ReadFile("testdata/c859401/" + name + ".yaml")
	if err != nil {
		t.Fatal(err)
	}
	const peers = "- {endpoint_id: peers, per: {peer: mtls_identity}, token_bucket: {rate: 9/s}, fail_mode: fail_open, fallback_rate_per_process: 1/s}\n"
	return string(text), map[string]string{
		"edge": bothModes, "closed": edited(t, bothModes, "fail_open", "fail_closed"),
		"inner": edited(t, allFeatures, "LONG", "long"), "istio": bothModes + peers,
	}[name]
}

func TestRun_AcceptsWhatAReleaseHasGenerated(t *testing.T) {
	for _, name := range []string{"edge", "closed", "inner", "istio"} {
		file, policies := released(t, name)
		for _, known := range []*policy.Set{load(t, policies), nil} {
			got, err := run(t, known, file)
			if err != nil || got.Routes == 0 || got.Worst > report.Skip {
				t.Errorf("%s, with policies %t: %v %+v", name, known != nil, err, got)
			}
		}
	}
}

func TestRun_FindsDamageToWhatAReleaseHasGenerated(t *testing.T) {
	for _, kind := range []string{"edge", "istio"} {
		file, policies := released(t, kind)
		set := load(t, policies)
		finds(t, kind+", renamed", set, edited(t, file, generate.Name, "mine"), "circuit-breakers")
		finds(t, kind+", no rbac", set, edited(t, file, "rbac.v3.RBAC", "other.Filter"), "fail-mode")
		finds(t, kind+", rbac only logs", set, edited(t, file, "DENY", "LOG"), "fail-mode")
		finds(t, kind+", no fallback", set, edited(t, file, "local_ratelimit.v3.", "other."), "no-fallback")
		finds(t, kind+", no fallback or policies", nil, edited(t, file, "local_ratelimit.v3.", "other."), "fail-mode")
		finds(t, kind+", no fallback bucket", set, edited(t, file, "{key: decision, value", "{key: other, value"), "no-fallback")
		finds(t, kind+", no release", set, edited(t, file, "metadata:running", "metadata:other"), "refund-ignored running")
		finds(t, kind+", changed policies", load(t, edited(t, policies, "5/s}, fail_mode: fail_open", "5/s}, fail_mode: fail_closed")), file, "fail-mode")
	}
	edge, policies := released(t, "edge")
	set := load(t, policies)
	finds(t, "no normalization", set, edited(t, edge, "merge_slashes: true", "merge_slashes: false"), "spelling")
	finds(t, "no test for a cluster", set, edited(t, edge, "xds.cluster_name", "xds.node"), "redirect")
	finds(t, "no payload", set, edited(t, edge, "payload_in_metadata: payload", "forward: true"), "metadata")

	root := edited(t, policies, "path_prefix: /ocr", "path: /", "5/s}, fail_mode: fail_open", "5/s}, fail_mode: fail_closed")
	got, err := run(t, load(t, root), edited(t, edge, `(?i)/ocr(?:[?;/]`, `(?i)//?(?:[?;]`, "local_ratelimit.v3.", "other."))
	if err != nil || found(got)["fail-mode"] == nil {
		t.Errorf("an outage rule for / covers no other path: %v %+v", err, got.Results)
	}
}

func TestRun_FindsEditsSinceAReleaseHasGeneratedAFile(t *testing.T) {
	for _, c := range []struct {
		file, from, to string
		want           report.Status
	}{
		{"edge", "limit: 9", "limit: 5", report.Pass},
		{"edge", `[a.example, "*.b.example"]`, `["*.b.example", a.example]`, report.Pass},
		{"edge", "/ocr", "/v2/ocr", report.Fail},
		{"edge", "/ocr", "/ocr/v2", report.Fail},
		{"edge", "token_bucket: {rate: 5/s}", "cost: 2, token_bucket: {rate: 5/s}", report.Fail},
		{"edge", "path: /search", "path: /search, cost: 2", report.Fail},
		{"edge", "path: /search", "path: /search, query: {q: a}", report.Fail},
		{"edge", "token_bucket: {rate: 5/s}", "except: {client_address: 10.0.0.0/8}, token_bucket: {rate: 5/s}", report.Fail},
		{"edge", "path_prefix: /ocr", "path: /ocr", report.Fail},
		{"edge", "path: /search", "path_prefix: /search", report.Fail},
		{"edge", "path: /search, ", "", report.Fail},
		{"edge", "[POST]", "[POST, PUT]", report.Fail},
		{"edge", ", methods: [POST]", "", report.Fail},
		{"edge", "path: /search", "path: /search, methods: [GET]", report.Fail},
		{"edge", "a.example, ", "", report.Fail},
		{"edge", "a.example", "a.example, c.example", report.Fail},
		{"edge", "*.b.example", "*.c.b.example", report.Fail},
		{"edge", "[POST]", "[POST], hosts: [a.example]", report.Fail},
		{"edge", "[POST]", "[POST], headers: {x-plan: free}", report.Fail},
		{"inner", "x-plan: free", "x-plan: paid", report.Fail},
		{"edge", "header: x-tenant", "header: x-org", report.Fail},
		{"edge", "header: x-tenant", "jwt_claim: org", report.Fail},
		{"edge", "org_id", "sub", report.Fail},
		{"edge", "client: client_address", "client: mtls_identity", report.Fail},
		{"edge", "{jwt_claim: org_id}", "client_address", report.Fail},
		{"edge", "x-pages", "x-sheets", report.Fail},
		{"edge", "cost: {header:", "cost: {response_header:", report.Fail},
		{"inner", "x-used", "x-tokens", report.Fail},
		{"inner", "x-unused", "x-left", report.Fail},
		{"edge", "endpoint_id: all,", "endpoint_id: all, before_auth: true,", report.Fail},
		{"istio", "policies:", "policies:\n- {endpoint_id: new, match: {path: /new}, always: deny}", report.Fail},
		{"edge", "fail_closed", "fail_open", report.Warn},
		{"edge", "endpoint_id: all,", "endpoint_id: all, shadow: true,", report.Warn},
		{"closed", "endpoint_id: all,", "endpoint_id: all, shadow: true,", report.Warn},
		{"closed", "50/s}, fail_mode: fail_closed", "50/s}, fail_mode: fail_open", report.Warn},
	} {
		file, policies := released(t, c.file)
		got, err := run(t, load(t, edited(t, policies, c.from, c.to)), file)
		status := report.Pass
		for _, r := range got.Results {
			if r.Check == "stale" && strings.Contains(r.Remedy, "ratelimit generate") {
				status = max(status, r.Status)
			}
		}
		if err != nil || status != c.want {
			t.Errorf("%s, %q to %q: stale is %v, want %v: %v %+v", c.file, c.from, c.to, status, c.want, err, got.Results)
		}
	}
}

func TestRun_OnlyNotesTheOutageRulesOfAnOlderRelease(t *testing.T) {
	const policies = "{domain: mesh, policies: [{endpoint_id: a, match: {query: {b: c}}, token_bucket: {rate: 1/s}, " +
		"fail_mode: fail_closed}]}"
	text, err := os.ReadFile("testdata/ee01219/fragment.yaml")
	if err != nil {
		t.Fatal(err)
	}
	file := string(text)
	for _, c := range []struct {
		policies, reason string
		want             report.Status
	}{
		{policies, "generated by an older release", report.Pass},
		{edited(t, policies, "b: c", "b: d"), "follows older policies", report.Warn},
	} {
		got, err := run(t, load(t, c.policies), file)
		if err != nil || len(got.Results) != 1 || got.Worst != c.want || !strings.Contains(got.Results[0].Reason, c.reason) {
			t.Errorf("want %v with %q: %v %+v", c.want, c.reason, err, got.Results)
		}
	}
	filters, _, _ := strings.Cut(file, "\nclusters:")
	if got, err := run(t, load(t, policies), filters); err != nil || found(got)["stale"] != nil {
		t.Errorf("without their manifest, the filters seem to be for other policies: %v %+v", err, got.Results)
	}
}
