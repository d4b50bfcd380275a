package dropin

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestParseFile_ReadsAnchorsAndWhatYAMLTakesForOtherTypes(t *testing.T) {
	got := ParseFile(policy.File{Name: "a.yaml", Content: []byte(`---
domain: mesh
descriptors:
  - key: status
    value: 404
    rate_limit: &daily {unit: day, requests_per_unit: 3, replaces: [{name: x}]}
    metadata: {anything: [1, 2]}
  - key: on
    shadow_mode: yes
    rate_limit:
      <<: *daily
      name: other
---
# nothing
---
domain: shop
descriptors:
  - key: b
---
`)})
	want := []Domain{{Name: "mesh", File: "a.yaml", Descriptors: []Descriptor{
		{
			Key: "status", Value: "404", Line: 4, Limit: &RateLimit{RequestsPerUnit: 3, Unit: "day", Replaces: []string{"x"}},
			Metadata: map[string]any{"anything": []any{1, 2}},
		},
		{Key: "on", Line: 8, ShadowMode: true, Limit: &RateLimit{
			RequestsPerUnit: 3, Unit: "day", Name: "other", Replaces: []string{"x"},
		}},
	}}, {Name: "shop", File: "a.yaml", Descriptors: []Descriptor{{Key: "b", Line: 18}}}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestFiles_ReportEveryMistakeWhereItIs(t *testing.T) {
	l := Files{}.Compile([]policy.File{{Name: "a.yaml", Content: []byte(`domain: mesh
descriptors:
  - key: a
    colour: red
    rate_limit: {unit: day, requests_per_unit: 0.5}
  - value: x
  - {key: b, shadow_mode: maybe}
  - {key: b, rate_limit: {unit: fortnight}}
  - {key: c, share_threshold: true, rate_limit: {unit: day, unlimited: true}}
  - {key: d, rate_limit: {unit: day, name: n, replaces: [{name: n}]}}
  - {key: e, rate_limit: {unit: day, replaces: [{name: ""}]}}
`)}, {Name: "b.yaml", Content: []byte("descriptors: []")}, {Name: "empty.yaml"}, {Name: "c.yaml", Content: []byte("a: [")}})
	want := "a.yaml:4: unknown key colour: misspelt, or not indented as it should be\n" +
		"a.yaml:5: want a number from 0 to 4294967295, not `0.5`\n" +
		"a.yaml:7: want true or false, not `maybe`\n" +
		"a.yaml:1: a descriptor needs a key, that of an entry in Envoy's requests\n" +
		"a.yaml:8: \"b\" is also at a.yaml:7: keep one\n" +
		"a.yaml:9: share_threshold needs a wildcard value, so that several values can share the limit: remove it\n" +
		"a.yaml:9: the limit has a unit and is unlimited: remove one of them\n" +
		"a.yaml:10: the limit replaces itself: remove \"n\" from replaces, or give the limit another name\n" +
		"a.yaml:11: replaces has an entry without a name"
	if diff := cmp.Diff(want, l.Faults["mesh"].Error()); diff != "" {
		t.Error(diff)
	}
	want = "b.yaml: the file needs a domain, the name that Envoy's filter sends\n" +
		"empty.yaml: the file needs a domain, the name that Envoy's filter sends\n" +
		"c.yaml:1:1: not YAML: did not find expected node content"
	if diff := cmp.Diff(want, l.Unclear.Error()); diff != "" {
		t.Error(diff)
	}
}

// write makes a file in a directory of its own, and returns its path.
func write(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	writeTo(t, path, content)
	return path
}

func writeTo(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestFiles_AreFoundInAConfigMapOnce(t *testing.T) {
	dir := t.TempDir()
	write := func(name, content string) { writeTo(t, filepath.Join(dir, name), content) }
	write("config/..2026_12_17/mesh", "domain: mesh\ndescriptors: [{key: a}]")
	write("config/more/shop.conf", "domain: shop\ndescriptors: [{key: a, rate_limit: {unit: day}}, {key: b, rate_limit: {unit: day}}]")
	write("overlay.yaml", "- {domain: sh*, rule: a, fail_mode: fail_closed}\n- {fail_mode: fail_open, fallback_rate_per_process: 3/min}")
	for link, to := range map[string]string{"..data": "..2026_12_17", "mesh": "..data/mesh"} {
		if err := os.Symlink(to, filepath.Join(dir, "config", link)); err != nil {
			t.Fatal(err)
		}
	}
	set, err := policy.Load(Files{OverlayPath: filepath.Join(dir, "overlay.yaml")}, filepath.Join(dir, "config"))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{"mesh", "shop"}, set.Domains()); diff != "" {
		t.Error(diff)
	}
	a, b := set.Domain("shop").Policies()[0].Endpoint, set.Domain("shop").Policies()[1].Endpoint
	if a.FailMode != limit.FailClosed || b.FailMode != limit.FailOpen || b.Fallback.String() != "3/min" {
		t.Errorf("got %+v and %+v", a, b)
	}
}

func TestOverlay_AMistakeChangesNothing(t *testing.T) {
	content := "- rule: a\n- {fail_mode: fail_closed, fallback_rate_per_process: 1/s}\n- {fail_mode: fail_open, fallback_rate_per_process: 0/s}\n" +
		"- {fail_mode: fail_open, domain: '\\'}"
	l := Files{OverlayPath: "o.yaml"}.Compile([]policy.File{
		{Name: "a.yaml", Content: []byte("domain: mesh")}, {Name: "o.yaml", Content: []byte(content)},
	})
	if len(l.Domains) > 0 || len(l.Faults["mesh"]) != 4 {
		t.Errorf("got the domains %v and the faults\n%v", l.Domains, l.Faults["mesh"])
	}
}

func TestFiles_LeaveOutBackups(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{
		"shop.yaml", "shop.yaml.bak", "shop.yaml~", "shop.yaml.~1~", "#shop.yaml#", "shop.yaml.eu.yaml", "mesh", "mesh.orig", "mesh.eu",
		"alone.yaml.bak",
	} {
		writeTo(t, filepath.Join(dir, name), "")
	}
	names, err := Files{}.Files(dir)
	for i := range names {
		names[i] = filepath.Base(names[i])
	}
	want := []string{"alone.yaml.bak", "mesh", "mesh.eu", "shop.yaml", "shop.yaml.eu.yaml"}
	if diff := cmp.Diff(want, names); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func TestEither_TellsTheFormatsApart(t *testing.T) {
	for _, content := range []string{
		"domain: shop\ndescriptors: [{key: a}]", "\"domain\": \"shop\"\n\"descriptors\":\n- \"key\": \"a\"\n",
		`{"descriptors": [{"key": "a"}], "domain": "shop"}`,
		"domain: shop\npolicies: [{endpoint_id: descriptors, descriptor: [{key: a}], always: admit}]",
	} {
		l := Either{}.Compile([]policy.File{{Name: "a.yaml", Content: []byte(content)}})
		if l.Domains["shop"] == nil {
			t.Errorf("%s: got %v, %v", content, l.Faults, l.Unclear)
		}
	}
}

func TestFiles_CanBeBesideTheDirectory(t *testing.T) {
	dir := t.TempDir()
	config := filepath.Join(dir, "config")
	if _, err := policy.Load(Files{Beside: true}, config); err == nil || err.Error() != config+": cannot be read: no such file or directory" {
		t.Errorf("without any file, the error is %v", err)
	}
	for _, file := range []struct{ name, domain string }{
		{"config.yaml", "a"}, {"config.b.yaml", "b"}, {"other.yaml", "c"}, {"config.d/x.yaml", "d"}, {"config/e.yaml", "e"},
	} {
		writeTo(t, filepath.Join(dir, file.name), "domain: "+file.domain)
		want := map[string][]string{"config.yaml": {"a"}, "config/e.yaml": {"a", "b", "e"}}[file.name]
		if want == nil {
			want = []string{"a", "b"}
		}
		set, err := policy.Load(Files{Beside: true}, config)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, set.Domains()); diff != "" {
			t.Errorf("with %s (-want +got):\n%s", file.name, diff)
		}
	}
}
