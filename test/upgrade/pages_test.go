//go:build wide

package upgrade_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// comparePages checks that programs and dashboards find in the new version what they read in the old one.
func (r rollout) comparePages(t *testing.T) {
	t.Helper()
	for _, path := range []string{"/state", "/policies"} {
		r.release.compareJSON(t, path, r.old.get(t, path), r.new.get(t, path))
	}
	for _, command := range [][]string{
		{"preflight", "--json", "--redis", r.redis},
		{"load", "--json", "--target", r.old.GRPC, "--domain", "shop", "--requests", "1", "quota=somebody"},
	} {
		r.release.compareJSON(t, command[0], output(t, r.release.program, command...), output(t, r.program, command...))
	}
	r.compareMetrics(t)
}

// The report of a drill has every field that it had.
func TestDrill_ReportsWhatItDid(t *testing.T) {
	t.Parallel()
	program := kit.Binary(t)
	drill := []string{
		"drill", "master-crash", "--variant", "kill", "--json", "-", "--rate", "100/s", "--before", "1s", "--outage", "1s",
		"--down-after", "1s", "--evidence", t.TempDir(),
		"--keep", // Otherwise only a drill that fails, as on a busy machine, has the field evidence.
	}
	now := output(t, program, drill...)
	for _, r := range releases {
		// What a release reports does not change, so it is kept.
		kept := filepath.Join(r.dir, "drill.json")
		before, err := os.ReadFile(kept)
		if errors.Is(err, fs.ErrNotExist) {
			before = output(t, r.program, drill...)
			err = os.WriteFile(kept, before, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		r.compareJSON(t, "drill", before, now)
	}
}

// output is what the program writes to standard output. An exit code of 1 only says that a check has failed.
func output(t *testing.T, program string, args ...string) []byte {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil && cmd.ProcessState.ExitCode() != 1 {
		t.Fatalf("%s %q: %v\n%s", program, args, err, stderr.String())
	}
	return out
}

// get returns a page of the admin port.
func (r replica) get(t *testing.T, path string) []byte {
	t.Helper()
	return []byte(kit.Page(t, r.Admin, path))
}

// compareJSON checks that the new answer has each field of the old one.
func (r release) compareJSON(t *testing.T, what string, before, now []byte) {
	t.Helper()
	if !json.Valid(before) || !json.Valid(now) {
		t.Fatalf("%s is not JSON. With %s it was:\n%s\nand now it is:\n%s", what, r.name, before, now)
	}
	gone := slices.DeleteFunc(shapeOf(before).lostIn(shapeOf(now)), func(field string) bool {
		// An error is shown only after there was one, and on a busy machine that can be so for one replica alone.
		return strings.Contains(field, ".last_error")
	})
	if len(gone) > 0 {
		r.differs(t, "%s lacks fields that %s has: %s", what, r.name, strings.Join(gone, ", "))
	}
}

var (
	// A row of metricsPage: name, type and labels.
	documented = regexp.MustCompile("(?m)^\\| `(ratelimit_[a-z_]+)` \\| ([a-z]+) \\| (.*?) \\|")
	upgrading  = regexp.MustCompile(`(?ms)^###? Upgrading$(.*?)^##`)
)

// compareMetrics checks that every metric of the old documentation is there, with its type and labels, or that the
// changelog says what took its place.
func (r rollout) compareMetrics(t *testing.T) {
	t.Helper()
	docs := kit.Read(t, "../../"+metricsPage)
	today := map[string][]string{}
	for _, m := range documented.FindAllStringSubmatch(docs, -1) {
		today[m[1]] = m
	}
	known := string(r.new.get(t, "/metrics")) + docs // some appear only when something happens
	for _, part := range upgrading.FindAllString(kit.Read(t, "../../CHANGELOG.md"), -1) {
		known += part
	}
	var gone []string
	for _, m := range documented.FindAllStringSubmatch(r.release.read(t, metricsPage), -1) {
		if !regexp.MustCompile(`\b` + m[1] + `\b`).MatchString(known) {
			gone = append(gone, m[1])
		}
		now, found := today[m[1]]
		lacks := func(label string) bool { return label != "-" && !strings.Contains(now[3], label) }
		if found && (now[2] != m[2] || slices.ContainsFunc(strings.Split(m[3], ", "), lacks)) {
			t.Errorf("%s was a %s with the labels %s in %s, and is a %s with %s", m[1], m[2], m[3], r.release.name, now[2], now[3])
		}
	}
	if len(gone) > 0 {
		t.Errorf("metrics of %s are gone, and CHANGELOG.md does not name them under Upgrading: %s",
			r.release.name, strings.Join(gone, ", "))
	}
}
