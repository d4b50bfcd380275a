// Package guides_test follows the pages of docs/guides and docs/runbooks as a reader would, in the playground of `make try`.
package guides_test

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/playground"
)

const root = "../../"

// runElsewhere names the test file of each page that does not use `make try`.
var runElsewhere = map[string]string{
	"choose-a-limit.md":            "test/guides/offline_test.go",
	"ci.md":                        "test/guides/offline_test.go",
	"http-api.md":                  "test/e2e/readme_test.go",
	"overrides-from-a-database.md": "cmd/ratelimit/overrides_test.go",
	"pdftalk-and-resumint.md":      "tools/trial/faults_test.go",
	"service-down.md":              "test/generate/runbook_test.go",
}

var (
	makeTry = regexp.MustCompile("`make try POLICIES=([^` ]+)( REDIS=1)?`")
	// clock matches what differs from run to run: a time of day, also in a file's name, or a wait that ratelimit bucket or a JSON-RPC error shows.
	clock = regexp.MustCompile(`\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(\.\d+)?|_\d{14}\b|(\d+h)?\d+m[\d.]+s\b|"retry_after":"3\d{3}"`)
)

func TestGuides(t *testing.T) {
	guides, _ := filepath.Glob(root + "docs/guides/*.md") // Only a malformed pattern is an error.
	runbooks, _ := filepath.Glob(root + "docs/runbooks/*.md")
	if len(guides) == 0 || len(runbooks) == 0 {
		t.Fatal("found no guides or no runbooks")
	}
	for _, path := range append(guides, runbooks...) {
		name := filepath.Base(path)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			page := kit.Read(t, path)
			switch try := makeTry.FindStringSubmatch(page); {
			case try != nil:
				checkYAML(t, page, root+try[1])
				checkConsole(t, page, playground.Config{Policies: try[1], Redis: try[2] != ""})
			case runElsewhere[name] == "":
				t.Error("no test runs this page: have it use `make try POLICIES=FILE`, or add its test to runElsewhere")
			case !strings.Contains(kit.Read(t, root+runElsewhere[name]), name):
				t.Errorf("%s does not name this page", runElsewhere[name])
			}
		})
	}
}

func TestPlayground_DeniesOnlyByTheReadersLimit(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	kit.Write(t, filepath.Join(dir, "shop.yaml"), `domain: shop
policies: [{endpoint_id: all, match: {}, sliding_window: {limit: 2500, window: 1d}, fail_mode: fail_closed}]`)
	p := startPlayground(t, dir, playground.Config{Policies: "shop.yaml"})
	statuses := kit.Output(t, "curl", "-so", "/dev/null", "-w", "%{http_code} ", p.Addresses[playground.Main]+"/?[1-2501]")
	if allowed, denied := strings.Count(statuses, "200"), strings.Count(statuses, "429"); allowed != 2500 || denied != 1 {
		t.Errorf("%d requests are allowed and %d denied, want 2500 and 1", allowed, denied)
	}
}

func TestDemo_HasTheLimitsOfItsGuide(t *testing.T) {
	limits := func(path string) (all []string) {
		set, err := policy.Load(policy.Own, root+path)
		kit.Check(t, err)
		for _, p := range set.Domain("mesh").Policies() {
			all = append(all, fmt.Sprint(p.Endpoint, p.Limits))
			if p.Running != nil {
				all = append(all, fmt.Sprint(p.Running.Limits))
			}
		}
		return all
	}
	if diff := cmp.Diff(limits("envoy/policies"), limits("docs/guides/pdftalk-and-resumint.yaml")); diff != "" {
		t.Errorf("(-demo +guide):\n%s", diff)
	}
}

func TestDemo_ItsPolicyFileWorksWithGeneratedFilters(t *testing.T) {
	t.Parallel()
	const session = `
$ alias req='curl -so /dev/null -w "%{http_code} remaining=%header{x-ratelimit-remaining}\n"'
$ acme=$(curl -s localhost:7001/jwt -d '{"sub":"acme"}')
$ req 'localhost:10000/pdftalk/ingest?[1-2]' -H 'x-pages: 19' --oauth2-bearer $acme
200 remaining=1
429 remaining=1
$ req localhost:10000/resumint/tailor --oauth2-bearer $acme
200 remaining=9
$ req localhost:10000/about
200 remaining=19
`
	checkConsole(t, "\n```console"+session+"```\n", playground.Config{Policies: "docs/guides/pdftalk-and-resumint.yaml"})
}

// checkYAML wants the first YAML blocks to be the policy files, and each of the others a part of Envoy's configuration.
func checkYAML(t *testing.T, page, policies string) {
	var files []string
	kit.Check(t, filepath.WalkDir(policies, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files = append(files, kit.Read(t, path))
		}
		return err
	}))
	shown := blocks(page, "yaml")
	if len(shown) < len(files) {
		t.Fatalf("the page shows %d of %d policy files", len(shown), len(files))
	}
	inAnyOrder := cmpopts.SortSlices(strings.Compare)
	if diff := cmp.Diff(files, shown[:len(files)], inAnyOrder); diff != "" {
		t.Errorf("the page does not show its policies (-files +page):\n%s", diff)
	}
	envoy := kit.Read(t, root+playground.EnvoyFile)
	for _, block := range shown[len(files):] {
		if !containsIndented(envoy, block) {
			t.Errorf("%s does not have:\n%s", playground.EnvoyFile, block)
		}
	}
}

// containsIndented tells whether text has the lines of block, all indented alike.
func containsIndented(text, block string) bool {
	const deepest = 40
	for depth := range deepest {
		indented := strings.ReplaceAll("\n"+strings.TrimSuffix(block, "\n"), "\n", "\n"+strings.Repeat(" ", depth))
		if strings.Contains(text, indented+"\n") {
			return true
		}
	}
	return false
}

// checkConsole runs the commands of the console blocks, and wants exactly the output that they show.
func checkConsole(t *testing.T, page string, cfg playground.Config) {
	want := strings.Join(blocks(page, "console"), "")
	if !strings.HasPrefix(want, prompt) {
		t.Fatal("the page has no console block that begins with a command")
	}
	labtest.AvoidMidnight(t, time.UTC)
	got := transcript(t, want, cfg)
	if diff := cmp.Diff(clock.ReplaceAllString(want, "TIME"), clock.ReplaceAllString(got, "TIME")); diff != "" {
		t.Errorf("the commands print something else (-page +shell):\n%s", diff)
	}
}

// blocks returns the content of the fenced blocks in a language.
func blocks(page, language string) (all []string) {
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(page, -1) {
		all = append(all, m[1])
	}
	return all
}
