package guides_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// runbookSteps returns each command of a runbook with its output.
func runbookSteps(t testing.TB, name string) []string {
	return strings.Split("\n"+strings.Join(blocks(kit.Read(t, root+"docs/runbooks/"+name), "console"), ""), "\n"+prompt)[1:]
}

func TestRunbooks_ACorrectionReplacesTheFileAndANewIncidentDoesNot(t *testing.T) {
	t.Parallel()
	for variable, c := range map[string]struct{ page, right, wrong string }{
		"attack":   {"under-attack.md", "203.0.113.0/24", "203.0.0.0/8"},
		"bot":      {"under-attack.md", "tenant: evil", "tenant: globex"},
		"slow":     {"under-attack.md", "tenant: noisy", "tenant: acme"},
		"incident": {"wrong-429.md", "limits: {api: 1000}", "always: admit"},
	} {
		t.Run(variable, func(t *testing.T) {
			t.Parallel()
			steps, dir := runbookSteps(t, c.page), t.TempDir()
			kit.Write(t, dir+"/docs/runbooks/policies/limits.yaml", kit.Read(t, root+"docs/runbooks/policies/limits.yaml"))
			// Emacs locks a file with a link to nowhere, which cp -L cannot copy.
			kit.Check(t, os.Symlink("user@host.1234", dir+"/docs/runbooks/policies/.#limits.yaml"))
			index := func(prefix string) int {
				return slices.IndexFunc(steps, func(step string) bool { return strings.HasPrefix(step, prefix) })
			}
			// The names of the files have the time.
			write := "began=$(date +%s); while [ $(date +%s) = $began ]; do sleep 0.1; done\n"
			var want string
			for _, step := range steps[index(variable+"=") : index("mv -i $"+variable)+1] {
				command, output, _ := strings.Cut(step, "\n")
				write += strings.Replace(command, "mv -i", "echo y | 2>/dev/null mv -i", 1) + "\n"
				if output != "" {
					want += output + "\n"
				}
			}
			// Before the correction, the reader sets the variables again, as for another replica.
			script := fmt.Sprintf("%[1]s\n%[2]s\n{ %[3]s } >/dev/null 2>&1\n%[1]s\n{ %[4]s } 2>&1\n%[2]s\n{ %[4]s } >/dev/null 2>&1",
				steps[0], steps[1], strings.Replace(write, c.right, c.wrong, 1), write)
			got := kit.Output(t, "sh", "-ec", `cd "$0"; export TMPDIR="$0" PATH="$1:$PATH"; `+script, dir, filepath.Dir(kit.Binary(t)))
			if clock.ReplaceAllString(got, "") != clock.ReplaceAllString(want, "") {
				t.Errorf("the correction prints:\n%s\nbut the page shows:\n%s", got, want)
			}
			files, err := filepath.Glob(dir + "/docs/runbooks/policies/zz-*")
			kit.Check(t, err)
			if len(files) != 2 || !strings.Contains(kit.Read(t, files[0]), c.right) {
				t.Errorf("the files are %v, want the corrected one and that of the second incident", files)
			}
		})
	}
}

func TestRunbooks_TheThrottlesPreviewShowsAMistake(t *testing.T) {
	t.Parallel()
	steps := runbookSteps(t, "under-attack.md")
	preview := steps[0] + "\n"
	for _, step := range steps[slices.IndexFunc(steps, func(step string) bool { return strings.HasPrefix(step, "slow=") }):] {
		if strings.HasPrefix(step, "mv ") {
			break
		}
		command, _, _ := strings.Cut(step, "\n")
		preview += command + "\n"
	}
	for wrong, want := range map[string]string{
		"jwt_claim: team, if_missing: skip": "does not send jwt_claim team",
		"jwt_clam: org, if_missing: skip":   "jwt_clam",
		"jwt_claim: org":                    "denied            the request has no jwt_claim org",
	} {
		dir := t.TempDir()
		kit.Write(t, dir+"/docs/runbooks/policies/limits.yaml", kit.Read(t, root+"docs/runbooks/policies/limits.yaml"))
		script := `cd "$0"; export TMPDIR="$0" PATH="$1:$PATH"; exec 2>&1; ` + strings.Replace(preview, "jwt_claim: org, if_missing: skip", wrong, 1) + "true"
		if got := kit.Output(t, "sh", "-c", script, dir, filepath.Dir(kit.Binary(t))); !strings.Contains(got, want) {
			t.Errorf("with %s, the preview prints:\n%s", wrong, got)
		}
	}
}

func TestRunbooks_TheCleanUpNeedsNotEveryFile(t *testing.T) {
	t.Parallel()
	steps, dir := runbookSteps(t, "under-attack.md"), t.TempDir()
	for _, name := range []string{"zz-ours.yaml", "zz-other.yaml"} {
		kit.Write(t, dir+"/policies/"+name, "")
	}
	cleanUp := steps[slices.IndexFunc(steps, func(step string) bool { return strings.HasPrefix(step, "rm ") }):]
	got := kit.Output(t, "sh", "-ec", `cd "$0"; exec 2>&1; policies=policies attack=zz-ours; `+strings.Join(cleanUp, "\n"), dir)
	if got != "policies/zz-other.yaml\n" {
		t.Errorf("the clean-up prints %q, want only the file of the other incident", got)
	}
}
