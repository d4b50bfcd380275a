//go:build wide

package upgrade_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

var (
	listedCommand = regexp.MustCompile(`(?m)^  ([a-z]+) +[A-Z]`)
	listedFlag    = regexp.MustCompile(`(?m)^ +(?:-[a-z], )?--(?:\[no-\])?([a-z][a-z-]*)`)
	// A row of flagsPage: flag, variable and default.
	setting = regexp.MustCompile("(?m)^\\| `--([a-z-]+)` \\| `(RATELIMIT_[A-Z_]+)` \\| (?:`(.*?)`)? \\|")
)

// The new version knows every command, flag and variable of the old one, also those that its help does not show.
func TestCommandLine_IsUnderstood(t *testing.T) {
	t.Parallel()
	program := kit.Binary(t)
	for _, r := range releases {
		commands := listedCommand.FindAllStringSubmatch(run(r.program, nil, "--help"), -1)
		if len(commands) < 5 {
			t.Fatalf("found only the commands %q in the help of %s", commands, r.name)
		}
		for _, c := range commands {
			help := run(program, nil, c[1], "--help")
			for _, flag := range listedFlag.FindAllStringSubmatch(run(r.program, nil, c[1], "--help"), -1) {
				if regexp.MustCompile(`--(\[no-\])?` + flag[1] + `\b`).MatchString(help) {
					continue
				}
				if out := run(program, nil, c[1], "--"+flag[1]+"=1", "--help"); strings.Contains(out, "unknown flag") {
					t.Errorf("%s had %s --%s, and now: %s", r.name, c[1], flag[1], out)
				}
			}
		}
		for _, s := range setting.FindAllStringSubmatch(r.read(t, flagsPage), -1) {
			if strings.Contains(kit.Read(t, "../../"+flagsPage), "`"+s[2]+"`") {
				continue
			}
			// A variable that is in use is an error if it makes no sense. Without policies, the service does not start.
			if out := run(program, []string{s[2] + "=nonsense"}, "serve"); !strings.Contains(out, "nonsense") {
				t.Errorf("%s had the variable %s, and now it is ignored", r.name, s[2])
			}
		}
	}
}

// run returns what the program prints. It may end with an error.
func run(program string, env []string, args ...string) string {
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), env...)
	out, _ := cmd.CombinedOutput()
	return string(out)
}

// commandLine are the flags of serve that the release documents, with their defaults.
func (r release) commandLine(t *testing.T) []string {
	t.Helper()
	var flags []string
	for _, s := range setting.FindAllStringSubmatch(r.read(t, flagsPage), -1) {
		if s[3] != "" && s[1] != "grpc" && s[1] != "admin" {
			flags = append(flags, "--"+s[1]+"="+s[3])
		}
	}
	if len(flags) < 10 {
		t.Fatalf("found only %q among the flags of %s", flags, r.name)
	}
	return flags
}
