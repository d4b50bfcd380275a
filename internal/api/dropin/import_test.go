package dropin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestImport_KeepsLimitsAndCounters(t *testing.T) {
	content := paths + `  - {key: files, value: '\*x', share_threshold: true, metadata: {a: {b: [1, x]}}, quota_mode: true, rate_limit: {unit: month, requests_per_unit: 7, name: all}}
  - {key: blocked, rate_limit: {unit: day}}
  - {key: free, shadow_mode: true, rate_limit: {unlimited: true, replaces: [{name: all}]}}
`
	set, err := policy.Load(Files{}, write(t, "mesh.yaml", content))
	if err != nil {
		t.Fatal(err)
	}
	text, err := Import(set)
	if err != nil {
		t.Fatal(err)
	}
	imported, err := policy.Parse("imported.yaml", []byte(text))
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	theirs, ours := set.Domain("mesh"), imported.Domain("mesh")
	for _, descriptor := range []string{
		"path=/api/x", "path=/api/v1/users method=GET", "path=/", "path=/ method=GET", "path=/health", `files=\yx`, "blocked=x", "free=x",
	} {
		d := entries(descriptor)
		a, b := theirs.Match(d), ours.Match(d)
		if a.BucketKey(d) != b.BucketKey(d) || len(a.Limits) != len(b.Limits) || len(a.Limits) > 0 && a.Limits[0] != b.Limits[0] ||
			a.Charging != b.Charging && len(a.Limits) > 0 && a.Limits[0].Capacity > 0 ||
			a.Shadow != b.Shadow || string(a.Metadata) != string(b.Metadata) || a.Quota != b.Quota || strings.Join(a.Replaces, " ") != strings.Join(b.Replaces, " ") {
			t.Errorf("%s:\nbefore   %+v\nimported %+v", descriptor, a, b)
		}
	}
	for _, comment := range []string{
		"  # Requests like path=/api/v1/x matched path_api-any. Now they match this policy.\n  - endpoint_id: path_api-v1-any\n",
		"  # Requests like path=/api/x, method=x had no limit. Now they match this policy.\n  - endpoint_id: path.method\n",
		"  # The * in the key host* is no wildcard here: write a policy for each key.\n",
		"  # This shadow_mode rule replaced files_anyx. Now that is enforced: a shadow policy replaces only shadow policies.\n  - endpoint_id: free\n",
	} {
		if !strings.Contains(text, comment) {
			t.Errorf("there is no comment\n%s", comment)
		}
	}
	if n := strings.Count(text, "  # "); n != 4 {
		t.Errorf("%d policies have a comment, want 4:\n%s", n, text)
	}
}

func TestImport_MarksAnUnlimitedValueAndWildcardsThatCross(t *testing.T) {
	const limit = "rate_limit: {unit: day, requests_per_unit: 2}"
	for rules, want := range map[string]string{
		"{key: ip, value: own, rate_limit: {unlimited: true}}, {key: ip, descriptors: [{key: path, value: /a, " + limit + "}]}": "ip=own, path=/a had no limit",
		"{key: path, value: '*.js', rate_limit: {unlimited: true}}, {key: path, value: /api/*, " + limit + "}":                  "path=/api/x.js matched path_any.js",
	} {
		set, err := policy.Load(Files{}, write(t, "mesh.yaml", "{domain: mesh, descriptors: ["+rules+"]}"))
		if err != nil {
			t.Fatal(err)
		}
		if text, err := Import(set); err != nil || !strings.Contains(text, "  # Requests like "+want) || strings.Count(text, "  # ") != 1 {
			t.Errorf("want only a comment with %q, got %v:\n%s", want, err, text)
		}
	}
}

func TestImport_SaysThatThereIsNothing(t *testing.T) {
	set, err := policy.Load(Files{}, write(t, "mesh.yaml", "domain: mesh"))
	if err != nil {
		t.Fatal(err)
	}
	if text, err := Import(set); err == nil || !strings.Contains(err.Error(), "no limits") {
		t.Errorf("got %q, %v", text, err)
	}
}

func TestImport_KeepsTheCalendar(t *testing.T) {
	s, err := ReadEnvironment([]string{"USE_CALENDAR_MONTH_RATE_LIMIT=true"})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "mesh.yaml")
	if err := os.WriteFile(path, []byte(`{domain: mesh, descriptors: [
  {key: a, rate_limit: {unit: week, requests_per_unit: 1}}, {key: b, rate_limit: {unit: month, requests_per_unit: 1}}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	theirs, err := policy.Load(s.Files, path)
	if err != nil {
		t.Fatal(err)
	}
	text, err := Import(theirs)
	if err != nil || !strings.Contains(text, "window: 7d, starts: thursday}") || !strings.Contains(text, "window: 1mo}") {
		t.Errorf("%v:\n%s", err, text)
	}
}

func TestImport_SaysWhatAShadowRuleNoLongerDisplaces(t *testing.T) {
	set, err := policy.Load(Files{}, write(t, "mesh.yaml", `domain: mesh
descriptors:
  - {key: tenant, rate_limit: {unit: day, requests_per_unit: 1}}
  - {key: tenant, value: acme, shadow_mode: true, rate_limit: {unit: day, requests_per_unit: 2, name: trial}}
  - {key: user, shadow_mode: true, rate_limit: {unit: day, requests_per_unit: 3, replaces: [{name: trial}]}}
  - {key: user, value: ann, rate_limit: {unit: day, requests_per_unit: 4}}
`))
	if err != nil {
		t.Fatal(err)
	}
	const want = "  # Requests like tenant=acme matched only this shadow_mode rule. Now tenant is enforced for them.\n  - endpoint_id: tenant_acme\n"
	if text, err := Import(set); err != nil || !strings.Contains(text, want) || strings.Count(text, "  # ") != 1 {
		t.Errorf("want only the comment\n%sgot %v:\n%s", want, err, text)
	}
}
