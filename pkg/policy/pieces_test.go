package policy

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
)

const shopPolicies = `domain: shop
policies:
  - {endpoint_id: api, descriptor: [{key: plan, shared: true}, {key: tenant}], sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open}
`

// describeParse returns all that a text says with its positions, or its errors.
func describeParse(content []byte, l yamlfile.Layout) (says []string, syntax Faults) {
	p := parseFile(File{Name: "f.yaml", Content: content}, l, "")
	if p.unclear != nil {
		return nil, p.unclear.sorted()
	}
	for _, d := range p.documents {
		if says = append(says, fmt.Sprintln(d.domain, d.anyDomain, d.faults)); d.faults != nil {
			continue
		}
		says = append(says, fmt.Sprintln(faultsOf(d.overrides.faults.Result()), d.overrides.warnings.shown))
		for _, p := range d.policies {
			says = append(says, fmt.Sprint(p.Endpoint.ID, p.Line))
		}
		for _, e := range d.overrides.entries {
			says = append(says, fmt.Sprintf("%d %v %v %v %v %q", e.line, e.form.policy, e.form.keys, e.when, e.until, e.limits))
		}
	}
	return says, nil
}

const item = "- {when: {tenant: a}, always: deny}\n"

var validLists = []string{
	"overrides:\n" + item + item + item,
	"\uFEFFoverrides: # all\r\n\r\n  - when:\r\n      tenant:\r\n      - a\r\n# b\r\n    always: deny\r\n  - {when: {tenant: []}}\r\n  - 7\r\n",
	"overrides:\n" + item + item + shopPolicies,
	shopPolicies + "overrides:\n" + item + item + "...\n---\ndomain: b\noverride_count: 3\noverrides:\n" + item + item,
	"overrides:\n- {policy: api, when: {tenant: a}, limits: &pro {api: 5}}\n" + item + "- {policy: api, when: {tenant: b}, limits: *pro}\n",
	"overrides:\n- &all {when: {tenant: a}, always: deny}\n" + item + "- {<<: *all, until: 2030-01-01}\n",
	"overrides:\n" + item + "- when: {tenant: 'a\n- b\n- c'}\n  always: deny\n" + item,
	"overrides:\n" + item + "- when:\n    tenant: |\n      - a\n\n  always: deny\n" + item,
	"domain: shop\npolicies:\n- endpoint_id: 'a\noverrides:\n- b'\n- endpoint_id: c\n- endpoint_id: d\n",
	"overrides:\n" + item + item + "overrides:\n" + item + item,
	"overrides:\noverride_count: 0\noverrides:\n-\n- ",
	"%TAG ! tag:yaml.org,2002:\n---\noverrides:\n" + item + "- {when: {tenant: !str 1}, always: deny}\n",
}

func inPieces(content []byte, size int) ([]string, Faults) {
	return describeParse(content, layoutOf(File{Name: "f.yaml", Content: content}, size))
}

// With a cut before every item, a file says what it says as a whole, at the same positions.
func FuzzPieces(f *testing.F) {
	for _, text := range validLists {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		want, wantSyntax := inPieces(content, math.MaxInt)
		got, gotSyntax := inPieces(content, 1)
		if diff := cmp.Diff(want, got); diff != "" || (wantSyntax == nil) != (gotSyntax == nil) {
			t.Errorf("%q (-whole +pieces):\n%s\n%v\n%v", content, diff, wantSyntax, gotSyntax)
		}
	})
}

// exports are the styles in which programs write overrides: the text before the items, an item, and the text after.
var exports = map[string][3]string{
	"flow":  {"overrides:\n", "  - {policy: api, when: {tenant: org_%08d}, limits: {api: %[1]d}}\n", ""},
	"block": {"overrides:\n", "- limits:\n    api: %d\n  policy: api\n  until: 2127-01-31 00:00:00+00:00\n  when:\n    tenant: t%036[1]d\n", ""},
	"JSON":  {`{"overrides":[`, `{"policy":"api","when":{"tenant":"%036d"},"limits":{"api":%[1]d}},`, `{"when":{"tenant":"a"},"always":"deny"}]}`},
	"indented JSON": {
		"{\n  \"overrides\": [\n", "    {\n      \"when\": {\n        \"plan\": \"pro\",\n        \"tenant\": \"org_%08d\"\n      },\n      \"always\": \"deny\"\n    },\n",
		`{"when":{"tenant":"a"},"always":"deny"}]}`,
	},
	"one list": {"overrides:\n- always: deny\n  when:\n    tenant:\n", "    - org_%08d\n", ""},
}

func export(style string, count int) []byte {
	text := []byte(exports[style][0])
	for i := range count {
		text = fmt.Appendf(text, exports[style][1], i)
	}
	return append(text, exports[style][2]...)
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func wantClose(t *testing.T, what string, estimate int64, make func() any) {
	t.Helper()
	before := liveHeap()
	made := make()
	ratio := float64(estimate) / float64(liveHeap()-before)
	runtime.KeepAlive(made)
	t.Logf("%s: %.2f", what, ratio)
	if ratio < 0.7 || ratio > 1.6 {
		t.Errorf("%s: the estimate is %.2f times the heap", what, ratio)
	}
}

func TestEstimate_IsCloseToTheHeap(t *testing.T) {
	policies := []byte("domain: shop\npolicies:\n")
	for i := range 2000 {
		policies = fmt.Appendf(policies, "  - endpoint_id: p%d\n    descriptor: [{key: e, value: v%[1]d}, {key: tenant}]\n"+
			"    token_bucket: {rate: 10/s}\n    fail_mode: fail_open\n", i)
	}
	texts := map[string][]byte{"policies": policies}
	for style := range exports {
		texts[style] = export(style, 10_000)
	}
	for style, content := range texts {
		f := File{Name: "f.yaml", Content: content}
		estimate := layoutOf(f, math.MaxInt).Memory
		wantClose(t, style, estimate.Kept+estimate.Policies, func() any {
			format := ownFormat{cache: &fileCache{}}
			loaded := format.Compile([]File{{Name: "p.yaml", Content: []byte(shopPolicies)}, f})
			if loaded.all() != nil {
				t.Fatal(loaded.all())
			}
			return []any{format, loaded}
		})
		wantClose(t, "nodes of "+style, estimate.Nodes, func() (root any) {
			if err := yamlfile.Decode("f.yaml", content, func(n *yaml.Node) { root = n }); err != nil {
				t.Fatal(err)
			}
			return root
		})
	}
}

func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// shopSource returns a source that has loaded a policy and some overrides, and a function that writes a file for it.
func shopSource(t *testing.T, overrides []byte) (*Source, func(name string, content []byte)) {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, content []byte) {
		if err := os.WriteFile(dir+"/"+name, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("policies.yaml", []byte(shopPolicies))
	write("tenants.yaml", overrides)
	s, _ := NewSource(dir, nil)
	if err := s.Load(); err != nil {
		t.Fatal(err)
	}
	return s, write
}

func TestReload_ParsesOnlyWhatHasChanged(t *testing.T) {
	s, write := shopSource(t, export("flow", 100))
	entry := func() *overrideEntry { return s.Current().Domain("shop").overrides.all[0].overrideEntry }
	before, oldPolicy := entry(), s.Current().Domain("shop").policies[0]
	write("policies.yaml", []byte(strings.Replace(shopPolicies, "limit: 10", "limit: 20", 1)))
	write("tenants.yaml", export("flow", 100))
	if status := s.Reload(); status.Domains[0].Outcome != Installed || entry() != before {
		t.Errorf("the overrides were parsed again, or the policy was not: %+v", status)
	}
	if s.Current().Domain("shop").overrides.all[0].policy == oldPolicy {
		t.Error("the overrides refer to the previous policy")
	}
	write("policies.yaml", []byte(strings.Replace(shopPolicies, "sliding_window: {limit: 10, window: 1h}", "token_bucket: {rate: 1/s}", 1)))
	if got, want := s.Reload().LastError, "tenants.yaml:3:63: rate is 1"; !strings.Contains(got, want) {
		t.Errorf("with a token bucket, the errors are %.300s, want %s", got, want)
	}
}

func TestReload_RefusesWhatWouldNotFitWithoutParsingIt(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(64 << 20))
	misspelt := []byte(strings.Replace(string(export("flow", 50_000)), "overrides", "overides", 1))
	for name, c := range map[string]struct {
		files   int
		content []byte
		want    string
	}{
		"many files":      {10, export("JSON", 15_000), "is 64 MiB: raise the limit, remove expired overrides"},
		"too much text":   {5, []byte("#" + strings.Repeat("-", 7<<20)), "more than half of the memory limit"},
		"one large piece": {1, misspelt, "split this file"},
	} {
		s, write := shopSource(t, export("flow", 100))
		before := s.Current().Version()
		for i := range c.files {
			write(fmt.Sprint(i, ".yaml"), c.content)
		}
		var status Status
		if took, most := allocated(func() { status = s.Reload() }), uint64(2*c.files*len(c.content)); took > most {
			t.Errorf("%s: the refusal allocates %d bytes, want at most %d", name, took, most)
		}
		if !strings.Contains(status.LastError, c.want) || status.Domains[0].Outcome != Kept || s.Current().Version() != before {
			t.Errorf("%s: got %+v, want %q and the last version", name, status, c.want)
		}
	}
}

func TestLayout_AllowsLongListsInOneFile(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(230 << 20))
	for _, style := range []string{"flow", "block", "JSON", "indented JSON"} {
		l := layoutOf(File{Name: "f.yaml", Content: export(style, 200_000)}, yamlfile.PieceSize)
		budget := yamlfile.NewMemoryBudget()
		budget.Add("f.yaml", l.Memory)
		if isRefused := l.Memory.Text == 0; isRefused || budget.Check() != nil {
			t.Errorf("200,000 overrides in %s: %+v %v", style, l.Memory, budget.Check())
		}
	}
}
