package lint_test

import (
	"os"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/report"
)

const onlyOCR = "{domain: mesh, policies: [{endpoint_id: ocr, match: {path: /ocr}, always: deny}]}"

// withPrivateHeaders returns a file that commit 13bffd4 has generated: "fragment" for twoStages, or "istio" for onlyOCR.
func withPrivateHeaders(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("testdata/13bffd4/" + name + ".yaml")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestRun_ChecksFiltersWithPrivateHeaders(t *testing.T) {
	set, file := load(t, twoStages), withPrivateHeaders(t, "fragment")
	finds(t, "as generated", set, file, "")
	finds(t, "without policies", nil, file, "")
	for suffix, want := range map[string]string{
		".note": "generated", ".early": "generated manifest stale", ".early.fail_closed": "fail-mode", ".early.fail_open": "no-fallback",
		".facts": "generated", "": "generated", ".fail_closed": "fail-mode", ".fail_open": "no-fallback", ".response": "generated",
		".cleanup": "generated",
	} {
		finds(t, "without "+suffix, set, rearranged(t, file, suffix, remove), want)
	}
	finds(t, "the cleanup ahead of an outage filter", set, rearranged(t, file, ".cleanup", moveBy(-2)), "generated")
	finds(t, "forgeable notes", set, edited(t, file, "prefix: x-ratelimit-own-", "prefix: x-other-"), "generated")
	finds(t, "a new header", load(t, edited(t, twoStages, "x-tenant", "x-org")), file, "stale")

	mesh := withPrivateHeaders(t, "istio")
	finds(t, "sidecars", load(t, onlyOCR), mesh, "")
	if got, err := run(t, load(t, edited(t, onlyOCR, "/ocr", "/v2/ocr")), mesh); err != nil || got.Worst != report.Fail {
		t.Errorf("a path that the sidecars do not ask about: %v %+v", err, got.Results)
	}
}

func TestRun_WarnsOnceOfFiltersThatPrivateHeadersDisturb(t *testing.T) {
	set, old := load(t, twoStages), withPrivateHeaders(t, "fragment")
	filter := func(kind string) string { return "- {name: own, typed_config: {" + httpType + kind + "}}\n" }
	signer, authz := filter("aws_request_signing.v3.AwsRequestSigning, use_unsigned_payload: true"), filter("ext_authz.v3.ExtAuthz")
	const between, behind = "# Your own filters", "# The router"
	for name, filters := range map[string]string{"signer": signer, "ext_authz": authz, "both": authz + signer} {
		got, err := run(t, set, edited(t, old, between, filters+"#"))
		if r := got.Results; err != nil || len(r) != 1 || r[0].Status != report.Warn || !strings.Contains(r[0].Remedy, "generate again") {
			t.Errorf("%s: %v %+v", name, err, r)
		}
	}
	finds(t, "cors", set, edited(t, old, between, filter("cors.v3.Cors")+"#"), "")
	finds(t, "a signer behind the cleanup", set, edited(t, old, behind, signer+"#"), "")
	finds(t, "generated again", set, edited(t, generated(t, set)["fragment"], between, authz+signer+"#"), "")
}
