package policy_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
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
	for _, sortsLast := range []bool{true, false} {
		some, path := fileSet{}, filepath.Join(dir, fmt.Sprint(!sortsLast))
		for name, text := range files {
			if name > "m" == sortsLast {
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
