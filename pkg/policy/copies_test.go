package policy_test

import (
	"os"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// Commit 5582e66 wrote the cache, for a policies.yaml in JSON with a byte order mark.
func TestSource_StartsFromTheCacheOfARelease(t *testing.T) {
	dir := t.TempDir()
	kit.Check(t, os.CopyFS(dir, os.DirFS("testdata/cache-5582e66")))
	t.Chdir(dir)
	kit.Write(t, "policies.yaml", "domain: [")
	s, err := policy.NewSource("policies.yaml", nil)
	kit.Check(t, err)
	kit.Check(t, s.KeepCopies("."))
	kit.Check(t, s.Load())
	if d := s.Current().Domain("shop"); d == nil || d.Policy("cached") == nil {
		t.Errorf("the policy of the cache is not active: %+v", s.Status())
	}
}
