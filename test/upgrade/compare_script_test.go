//go:build slow

package upgrade_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const announcement = "The script in Redis is new."

// If its ACL user may not load scripts, a replica with a new script decides nothing until an operator has loaded that.
func TestComparison_ANewScriptIsAnnounced(t *testing.T) {
	t.Parallel()
	changelog := kit.Read(t, "../../CHANGELOG.md")
	older, last := comparedReleases()[0], comparedReleases()[1]
	sinceLast, rest, hasLast := strings.Cut(changelog, "\nCommit "+last.name)
	ofLast, _, hasOlder := strings.Cut(rest, "\nCommit "+older.name)
	if !hasLast || !hasOlder {
		t.Fatalf("CHANGELOG.md lacks the line %q or %q", "Commit "+last.name, "Commit "+older.name)
	}
	upgrading := regexp.MustCompile(`(?s)\n### Upgrading\n.*?\n##`)
	for _, c := range []struct {
		from        release
		to, changes string
	}{{older, last.program, ofLast}, {last, thisBuild(t), sinceLast}} {
		if haveOtherScripts(t, c.from.program, c.to) && !strings.Contains(upgrading.FindString(c.changes), announcement) {
			t.Errorf(`the hash of the script has changed after %s: in CHANGELOG.md, say %q under "### Upgrading" of the next version, or of [Unreleased]`, c.from.name, announcement)
		}
	}
}

// haveOtherScripts tells whether the second program loads a script into Redis that the first has not loaded.
func haveOtherScripts(t *testing.T, first, second string) bool {
	t.Helper()
	redis, policies := kit.Redis(t), kit.TempFile(t, "policies.yaml", probePolicy)
	scriptsAfter := func(program string) string {
		startServer(t, program, "", redis.URL(), nil, "--policies", policies)
		count := redis.Client().InfoMap(t.Context(), "memory").Item("Memory", "number_of_cached_scripts")
		if count == "" || count == "0" {
			t.Fatalf("Redis shows no script of %s", program)
		}
		return count
	}
	return scriptsAfter(first) != scriptsAfter(second)
}
