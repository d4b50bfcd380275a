package problems

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// A kind that is not listed would be on the page, but neither in Prometheus nor in the manual.
func TestKinds_ListEveryProblem(t *testing.T) {
	manual := kit.Read(t, "../../../docs/alerts.md")
	for _, p := range slices.Concat(ReplicaSeries(), ConsoleSeries()) {
		if !strings.Contains(manual, "\n| `"+p.Kind+"` |") {
			t.Errorf("alerts.md has no row for %s", p.Kind)
		}
	}
	files, err := filepath.Glob("*.go")
	kit.Check(t, err)
	for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		for _, m := range regexp.MustCompile(`Kind: "(\w+)"`).FindAllStringSubmatch(kit.Read(t, file), -1) {
			if !slices.ContainsFunc(Kinds, func(k Kind) bool { return k.Name == m[1] }) {
				t.Errorf("%s has the kind %s, which kinds.go lacks", file, m[1])
			}
		}
	}
}
