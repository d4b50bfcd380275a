package guides_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/kit"
)

func TestChooseALimit(t *testing.T) {
	t.Parallel()
	page, checkout := kit.Read(t, root+"docs/guides/choose-a-limit.md"), t.TempDir()
	checkYAML(t, page, root+"docs/guides/choose-a-limit.yaml")
	kit.Check(t, os.CopyFS(filepath.Join(checkout, "docs/guides"), os.DirFS(root+"docs/guides")))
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
