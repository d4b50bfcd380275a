package guides_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestChooseALimit(t *testing.T) {
	t.Parallel()
	page := kit.Read(t, root+"docs/guides/choose-a-limit.md")
	checkYAML(t, page, root+"docs/guides/choose-a-limit.yaml")
	checkout := t.TempDir()
	kit.Check(t, os.CopyFS(filepath.Join(checkout, "docs/guides"), os.DirFS(root+"docs/guides")))
	checkCommands(t, page, checkout)
}

func TestCI(t *testing.T) {
	t.Parallel()
	page, repository := kit.Read(t, root+"docs/guides/ci.md"), t.TempDir()
	checkYAML(t, page, root+"docs/guides/ci")
	kit.Check(t, os.CopyFS(repository, os.DirFS(root+"docs/guides/ci")))
	kit.Write(t, filepath.Join(repository, "envoy.base.yaml"), blocks(kit.Read(t, root+"docs/getting-started.md"), "yaml")[1])
	kit.Write(t, filepath.Join(repository, "ci.sh"), blocks(page, "sh")[0])
	checkCommands(t, page, repository)
}

// checkCommands is checkConsole for a page that needs no running service.
func checkCommands(t *testing.T, page, checkout string) {
	want, got := strings.Join(blocks(page, "console"), ""), ""
	for line := range strings.Lines(want) {
		if command, ok := strings.CutPrefix(line, prompt); ok {
			shell := exec.CommandContext(t.Context(), "sh", "-c", command)
			shell.Dir, shell.Env = checkout, []string{"PATH=" + filepath.Dir(kit.Binary(t)) + ":" + os.Getenv("PATH")}
			out, err := shell.CombinedOutput()
			if err != nil {
				t.Errorf("%s: %v", command, err)
			}
			got += line + string(out)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" || want == "" {
		t.Errorf("the commands print something else (-page +shell):\n%s", diff)
	}
}
