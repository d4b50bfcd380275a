package arch_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Readers save these examples as they are, so each must be a whole policy file.
func TestReference_ExamplesAreValidPolicyFiles(t *testing.T) {
	block := regexp.MustCompile("(?s)```yaml\n(.*?)```")
	for _, page := range []string{
		"reference/policy.md", "reference/cost.md", "reference/clients.md", "reference/overrides.md", "reference/accuracy.md",
		"reference/outages.md", "operate/change-a-policy.md",
	} {
		examples := block.FindAllStringSubmatch(read(t, root+"docs/"+page), -1)
		if len(examples) == 0 {
			t.Errorf("%s has no example", page)
		}
		for _, example := range examples {
			if _, err := policy.Parse(page, []byte(example[1])); err != nil {
				t.Errorf("%v, in this example:\n%s", err, example[1])
			}
		}
	}
}

func TestReference_EmbeddingShowsTheExampleThatRuns(t *testing.T) {
	_, shown, _ := strings.Cut(read(t, root+"docs/reference/embedding.md"), "```go\n")
	shown, _, found := strings.Cut(shown, "```")
	example := strings.ReplaceAll(read(t, root+"pkg/rls/embedding_test.go"), "\n\t", "\n")
	if !found || !strings.Contains(example, shown) {
		t.Error("the code in docs/reference/embedding.md is not a part of pkg/rls/embedding_test.go")
	}
}
