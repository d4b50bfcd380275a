package arch_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Users copy the example into a module of their own, where it has neither internal packages nor our test helpers.
func TestExampleOfRLS_RunsInAnotherModule(t *testing.T) {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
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
