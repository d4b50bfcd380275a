package arch_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// Users copy the example into a module of their own, where it has neither internal packages nor our test helpers.
func TestExampleOfRLS_RunsInAnotherModule(t *testing.T) {
	root := kit.Root(t)
	dir, ours := t.TempDir(), strings.TrimSuffix(module, "/")
	for _, name := range []string{"go.mod", "go.sum", "pkg/rls/example_test.go"} {
		content, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		text := strings.Replace(string(content), "module "+ours,
			"module example.com/user\nrequire "+ours+" v0.0.0\nreplace "+ours+` => "`+root+`"`, 1)
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(name)), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	test := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-v", ".")
	test.Dir = dir
	if out, err := test.CombinedOutput(); err != nil || !strings.Contains(string(out), "PASS: ExampleNew") {
		t.Errorf("%v\n%s", err, out)
	}
}

// Each requirement of go.mod raises that module in a program which imports one of our packages.
func TestModule_RequiresOnlyWhatTheProductNeeds(t *testing.T) {
	// Unit tests use these. The product's own requirements bring all but the last anyway.
	forUnitTests := []string{
		"github.com/google/go-cmp", "go.uber.org/goleak", "github.com/go-jose/go-jose/v4",
		"github.com/envoyproxy/go-control-plane", "github.com/santhosh-tekuri/jsonschema/v6",
	}
	// The build tags of other programs can link these.
	forOtherBuilds := []string{"github.com/planetscale/vtprotobuf"}
	linked := strings.Fields(output(t, "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", "./cmd/...", "./pkg/..."))
	var file struct {
		Require          []struct{ Path string }
		Replace, Exclude []any
	}
	if err := json.Unmarshal([]byte(output(t, "go", "mod", "edit", "-json")), &file); err != nil || len(file.Require) == 0 {
		t.Fatalf("go.mod has %d requirements: %v", len(file.Require), err)
	}
	for _, r := range file.Require {
		if !slices.Contains(slices.Concat(linked, forUnitTests, forOtherBuilds), r.Path) {
			t.Errorf("only tests or tools need %s: move them into the module in tools or test/platform/deploy", r.Path)
		}
	}
	if len(file.Replace)+len(file.Exclude) > 0 {
		t.Error("go install refuses a module whose go.mod has replace or exclude")
	}
}
