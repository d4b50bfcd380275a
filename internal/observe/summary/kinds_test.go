package summary_test

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// A kind that is not listed would be on the page, but neither in Prometheus nor in the manual.
func TestKinds_ListEveryProblem(t *testing.T) {
	page := kit.Read(t, "../../../docs/alerts.md")
	var listed []string
	for _, k := range slices.Concat(summary.ReplicaKinds, summary.ConsoleKinds) {
		if listed = append(listed, k.Name); !strings.Contains(page, "\n| `"+k.Name+"` |") {
			t.Errorf("alerts.md has no row for %s", k.Name)
		}
	}
	onlyNotices := []string{"not_serving", "warnings", "untracked_proxies", "older_proxies", "unchecked", "restarted"}
	files, err := filepath.Glob("../../server/*.go")
	kit.Check(t, err)
	for _, file := range append(files, "merge.go") {
		for _, m := range regexp.MustCompile(`Kind: "(\w+)"`).FindAllStringSubmatch(kit.Read(t, file), -1) {
			if !slices.Contains(listed, m[1]) && !slices.Contains(onlyNotices, m[1]) {
				t.Errorf("%s has the kind %s, which kinds.go lacks", file, m[1])
			}
		}
	}
}
