//go:build slow

package policy_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// editor makes random files of two domains, and random errors in them.
type editor struct{ *rand.Rand }

func (e editor) pick(texts ...string) string { return texts[e.IntN(len(texts))] }

// export returns overrides in one of the styles that show when they are cut off. The first is a denial.
func (e editor) export(domain, id string) string {
	style, count := e.IntN(3), 1+e.IntN(4)
	var items []string
	for i := range count {
		tenant, limit := e.IntN(tenants), 100+e.IntN(900)
		item := [...]string{
			"- {policy: %s, when: {tenant: t%d}, limits: {%[1]s: %[3]d}}",
			"- policy: %s\n  when:\n    tenant: t%d\n  limits:\n    %[1]s: %[3]d",
			`{"policy": %q, "when": {"tenant": "t%d"}, "limits": {%[1]q: %[3]d}}`,
		}[style]
		if item = fmt.Sprintf(item, id, tenant, limit); i == 0 {
			item = fmt.Sprintf([...]string{"- %s", "- %s", "%s"}[style], fmt.Sprintf(`{"when": {"tenant": "t%d"}, "always": "deny"}`, tenant))
		}
		items = append(items, item)
	}
	if style == 2 {
		return fmt.Sprintf(`{"domain": %q, "overrides": [%s]}`, domain, strings.Join(items, ",\n"))
	}
	return fmt.Sprintf("domain: %s\noverride_count: %d\noverrides:\n%s\n%s", domain, count, strings.Join(items, "\n"),
		[...]string{"", "...\n"}[style])
}

// shop returns new files for that domain, under the same names each time.
func (e editor) shop() fileSet {
	return fileSet{
		"api.yaml": policiesOf("shop", 1+e.IntN(50), "api"), "search.yaml": policiesOf("shop", 1+e.IntN(50), "search"),
		"customers.yaml": e.export("shop", "api"), "tenants.yaml": e.export("shop", e.pick("api", "search")),
	}
}

// damage returns a file with an error.
func (e editor) damage(text string) string {
	isExport := strings.Contains(text, "overrides")
	switch at := e.IntN(len(text) - len("\n...\n")); e.IntN(8) {
	case 0:
		return strings.Replace(text, "shop", e.pick("Shop", "edge", "shop2"), 1)
	case 1:
		return e.pick("", "\n", "# nothing\n", unreadable)
	case 2:
		return text + "\n" + text
	case 3:
		return text[:at] + e.pick("\x01", "\xff") + text[at:]
	case 4:
		return strings.NewReplacer("api", "v2", "search", "v3").Replace(text)
	case 5:
		if isExport { // A crash leaves the end of a line.
			return text[:1+strings.LastIndex(text[:at], "\n")]
		}
		return strings.Replace(text, "fail_open", "maybe", 1)
	default:
		if isExport {
			return text[:at]
		}
		return text[:len(text)-2]
	}
}

// An edit changes all files of shop, and one of them is damaged. Either it is rejected and no limit changes, or the
// limits are those of a replica that starts with the new files. Only a wrong name can be accepted.
func TestReload_RandomEditsApplyWhollyOrNotAtAll(t *testing.T) {
	for seed := range uint64(12) {
		for how, packing := range packagings {
			t.Run(fmt.Sprint(how, " ", seed), func(t *testing.T) {
				e := editor{rand.New(rand.NewPCG(seed, 0))}
				others := fileSet{}
				if seed%3 > 0 {
					others = fileSet{"edge.yaml": policiesOf("edge", 7, "web"), "web.yaml": e.export("edge", "web")}
				}
				valid := func() fileSet {
					files := e.shop()
					maps.Copy(files, others)
					return files
				}
				d := deploy(t, packing, valid())
				for range 20 {
					files := valid()
					if status := d.replace(files); status.LastError != "" {
						t.Fatal(status.LastError)
					}
					wantAsAfterAStart(t, d, files)
					e.editWithDamage(t, d, valid())
				}
			})
		}
	}
}

func (e editor) editWithDamage(t *testing.T, d *deployment, files fileSet) {
	name := e.pick("api.yaml", "search.yaml", "customers.yaml", "tenants.yaml")
	original := files[name]
	damaged := e.damage(original)
	// A ConfigMap may have keys without limits, so nothing tells that a new one was meant to have some.
	if e.IntN(3) == 0 && policy.LooksLikeLimits([]byte(damaged)) {
		delete(files, name)
		name = e.pick("b.yaml", "z.yaml")
	}
	files[name] = damaged
	before := enforced(d.Current())
	status := d.replace(files)
	if status.LastError == "" {
		if len(damaged) < len(original) && strings.HasPrefix(original, damaged) {
			t.Fatalf("a file that is cut off is accepted:\n%s", damaged)
		}
		wantAsAfterAStart(t, d, files)
	} else if diff := cmp.Diff(before, enforced(d.Current())); diff != "" {
		t.Fatalf("%s:\n%s\n%s\nchanges the limits (-before +after):\n%s", name, damaged, status.LastError, diff)
	}
}

func wantAsAfterAStart(t *testing.T, d *deployment, files fileSet) {
	t.Helper()
	fresh := deploy(t, inDirectory, files).Current()
	if diff := cmp.Diff(enforced(fresh), enforced(d.Current())); diff != "" {
		t.Fatalf("%q (-after a start from a directory +after the reload):\n%s", files, diff)
	}
	if fresh.Version() != d.Current().Version() {
		t.Fatalf("%q has the version %s after a start from a directory, and %s after the reload", files, fresh.Version(), d.Current().Version())
	}
}
