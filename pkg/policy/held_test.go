package policy_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// fileSet has the texts of policy files by their names.
type fileSet map[string]string

// unreadable stands for a file that cannot be read.
const unreadable = "\x00"

// packaging is a way to give files to the service. It writes them into an empty directory, and returns the paths.
type packaging func(t *testing.T, dir string, files fileSet) []string

func inDirectory(t *testing.T, dir string, files fileSet) []string {
	for name, text := range files {
		if text == unreadable {
			must(t, os.Symlink("nowhere", filepath.Join(dir, name)))
		} else {
			write(t, dir, name, text)
		}
	}
	return []string{dir}
}

// inTwoPaths has the files whose names sort last in the first path.
func inTwoPaths(t *testing.T, dir string, files fileSet) (paths []string) {
	for _, isLate := range []bool{true, false} {
		some, path := fileSet{}, filepath.Join(dir, fmt.Sprint(!isLate))
		for name, text := range files {
			if name > "m" == isLate {
				some[name] = text
			}
		}
		if len(some) == 0 {
			some["empty.yaml"] = "domain: shop\noverrides: []\n"
		}
		must(t, os.Mkdir(path, 0o755))
		paths = append(paths, inDirectory(t, path, some)...)
	}
	return paths
}

// inManifest has the keys in reverse order, as blocks or as quoted strings.
func inManifest(asString bool) packaging {
	return func(t *testing.T, dir string, files fileSet) []string {
		text := "kind: ConfigMap\ndata:\n"
		for _, name := range slices.Backward(slices.Sorted(maps.Keys(files))) {
			if asString {
				text += "  " + name + ": " + strconv.Quote(files[name]) + "\n"
			} else {
				text += "  " + name + ": |" + strings.ReplaceAll("\n"+files[name], "\n", "\n    ") + "\n"
			}
		}
		write(t, dir, "manifest.yaml", text)
		return []string{filepath.Join(dir, "manifest.yaml")}
	}
}

var packagings = map[string]packaging{
	"directory": inDirectory, "two paths": inTwoPaths,
	"manifest with blocks": inManifest(false), "manifest with strings": inManifest(true),
}

// deployment is a Source, and the place of its files.
type deployment struct {
	*policy.Source
	t       *testing.T
	dir     string
	packing packaging
}

func deploy(t *testing.T, packing packaging, files fileSet) *deployment {
	t.Helper()
	d := &deployment{t: t, dir: t.TempDir(), packing: packing}
	var err error
	d.Source, err = policy.NewSourceOf(policy.Own, packing(t, d.dir, files), nil)
	must(t, err)
	must(t, d.Load())
	return d
}

func (d *deployment) replace(files fileSet) policy.Status {
	must(d.t, os.RemoveAll(d.dir))
	must(d.t, os.Mkdir(d.dir, 0o755))
	d.packing(d.t, d.dir, files)
	return d.Reload()
}

const tenants = 6

// enforced returns what each tenant gets from each policy, by domain.
func enforced(set *policy.Set) map[string][]string {
	all := map[string][]string{}
	for _, name := range set.Domains() {
		d := set.Domain(name)
		for _, p := range d.Policies() {
			for i := range tenants {
				r := evaluator.Lookup(d, descriptor("e", p.Endpoint.ID, "tenant", fmt.Sprint("t", i)))[0]
				all[name] = append(all[name], fmt.Sprint(p.Endpoint.ID, " t", i, " ", r.Action(), r.Tokens.Limits[0].Tokens()))
			}
		}
	}
	return all
}

func policiesOf(domain string, limit int, ids ...string) string {
	text := "domain: " + domain + "\npolicies:\n"
	for _, id := range ids {
		text += fmt.Sprintf("  - {endpoint_id: %s, descriptor: [{key: e, value: %[1]s}, {key: tenant}], "+
			"sliding_window: {limit: %d, window: 1h}, fail_mode: fail_open}\n", id, limit)
	}
	return text
}

func overridesOf(domain string, items ...string) string {
	return "domain: " + domain + "\noverrides:\n  - " + strings.Join(items, "\n  - ") + "\n"
}

const (
	raised  = "{policy: api, when: {tenant: t1}, limits: {api: 5000}}"
	blocked = "{when: {tenant: t2}, always: deny}"
)

func twoDomains() fileSet {
	return fileSet{
		"a.yaml": policiesOf("shop", 10, "api"), "b.yaml": policiesOf("shop", 10, "search"),
		"edge.yaml": policiesOf("edge", 10, "web"), "tenants.yaml": overridesOf("shop", raised, blocked),
	}
}

func TestReload_ARejectedEditChangesNothing(t *testing.T) {
	const gone = "gone"
	for name, edit := range map[string]fileSet{
		"a misspelt domain":                    {"tenants.yaml": overridesOf("Shop", raised, blocked)},
		"another domain":                       {"tenants.yaml": overridesOf("edge", raised, blocked)},
		"a misspelt domain in a renamed file":  {"tenants.yaml": gone, "z.yaml": overridesOf("Shop", raised, blocked)},
		"a move into a misspelt domain":        {"tenants.yaml": overridesOf("shop", raised), "z.yaml": overridesOf("Shop", blocked)},
		"a move into a broken file":            {"tenants.yaml": overridesOf("shop", raised), "z.yaml": "overrides: [{when"},
		"a move into another's broken file":    {"tenants.yaml": gone, "edge.yaml": overridesOf("shop", raised, "{when")},
		"policies in a misspelt domain":        {"a.yaml": policiesOf("Shop", 10, "api")},
		"policies in another domain":           {"a.yaml": policiesOf("edge", 10, "api")},
		"renamed policies in another domain":   {"a.yaml": gone, "c.yaml": policiesOf("edge", 10, "api")},
		"invalid policies in a misspelt one":   {"b.yaml": policiesOf("Shop", -1, "search")},
		"a renamed policy that overrides name": {"a.yaml": policiesOf("shop", 20, "v2")},
		"a removed policy that overrides name": {"a.yaml": gone},
		"an empty file":                        {"tenants.yaml": ""},
		"a file of a few letters":              {"tenants.yaml": "dom"},
		"an unreadable file":                   {"tenants.yaml": unreadable},
		"two exports in one file":              {"tenants.yaml": overridesOf("shop", raised) + overridesOf("shop", blocked)},
		"a copy of the policies":               {"c.yaml": policiesOf("shop", 20, "api")},
		"a file that is too large":             {"tenants.yaml": overridesOf("shop", raised) + "#" + strings.Repeat(",", 500_001)},
		"half of a new file":                   {"z.yaml": overridesOf("shop", "{when: {tenant: t3}, always: deny}") + "---\n{a"},
		"half of a new domain":                 {"c.yaml": policiesOf("new", 10, "n"), "z.yaml": overridesOf("new", "{when")},
		"no domain beside an unreadable one":   {"edge.yaml": "{domain", "z.yaml": "overrides: [{when: {tenant: t3}, always: deny}]"},
	} {
		for how, packing := range packagings {
			t.Run(name+" in "+how, func(t *testing.T) {
				files := twoDomains()
				d := deploy(t, packing, files)
				before := d.Current()
				maps.Copy(files, edit)
				maps.DeleteFunc(files, func(_, text string) bool { return text == gone })
				for range 2 {
					status := d.replace(files)
					isStale := func(d policy.DomainStatus) bool { return d.LastError != "" }
					if status.LastError == "" || !slices.ContainsFunc(status.Domains, isStale) {
						t.Fatalf("the edit is not rejected: %+v", status)
					}
					if diff := cmp.Diff(enforced(before), enforced(d.Current())); diff != "" {
						t.Fatalf("%s\nchanges the limits (-before +after):\n%s", status.LastError, diff)
					}
				}
			})
		}
	}
}

func TestReload_AnErrorDoesNotHoldUpOtherDomains(t *testing.T) {
	for name, c := range map[string]struct {
		edit      fileSet
		overrides int
	}{
		"an invalid domain": {fileSet{"edge.yaml": policiesOf("edge", -1, "web"), "tenants.yaml": overridesOf("shop", raised)}, 1},
		"a syntax error":    {fileSet{"edge.yaml": "domain: edge\npolicies: [", "tenants.yaml": overridesOf("shop", raised)}, 1},
		"a broken new file": {fileSet{"new.yaml": "{", "z.yaml": overridesOf("shop", "{when: {tenant: t3}, always: deny}")}, 3},
	} {
		files := twoDomains()
		d := deploy(t, inDirectory, files)
		maps.Copy(files, c.edit)
		status := d.replace(files)
		if all, _ := d.Current().Domain("shop").CountOverrides(time.Now()); all != c.overrides || status.LastError == "" {
			t.Errorf("beside %s, shop has %d overrides, want %d and an error: %+v", name, all, c.overrides, status)
		}
	}
}

func TestReload_TheOnlyDomainWaitsForEveryFile(t *testing.T) {
	d := deploy(t, inDirectory, fileSet{"a.yaml": policiesOf("shop", 10, "api")})
	status := d.replace(fileSet{"a.yaml": policiesOf("shop", 20, "api"), "tenants.yaml": "overrides: [{when"})
	wantOutcomes(t, status, map[string]string{"shop": "kept"})
}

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
