package lint_test

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/test/lib/draw"
)

// test/agree lints many more policy sets, but only the output of --into.
func TestRun_AcceptsWhatIsGeneratedForRandomPolicies(t *testing.T) {
	for seed := range uint64(8) {
		c := draw.New(t, seed)
		set, err := c.Load(t.TempDir(), "mesh")
		if err != nil {
			t.Fatal(err)
		}
		c.Requests = nil
		for kind, file := range generatedFor(t, set, []int{36, 40}[seed%2]) {
			got, err := run(t, set, file)
			for _, r := range got.Results {
				// No filter of these proxies writes the metadata that some policies read.
				if r.Status == report.Fail && r.Check != "metadata" {
					t.Errorf("%s for seed %d: %+v\n%v", kind, seed, r, c)
				}
			}
			if err != nil {
				t.Errorf("%s for seed %d: %v\n%v", kind, seed, err, c)
			}
		}
	}
}
