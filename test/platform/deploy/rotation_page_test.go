//go:build slow

package deploy_test

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// page is docs/operate/rotation.md: the commands of each section, by its title. Those before the first section come first, and
// the very first of these are about somebody else's machines: the test has others in their place.
type page struct {
	helpers  string
	sections []section
	operator section // changes the password with which the tests log in
}

type section struct{ title, commands string }

func readPage(t *testing.T) page {
	t.Helper()
	content := kit.Read(t, "../../../docs/operate/rotation.md")
	var p page
	for _, text := range strings.Split(content, "\n## ")[1:] {
		title, rest, _ := strings.Cut(text, "\n")
		blocks := commands(rest)
		switch {
		case title == "Preparation" && len(blocks) == 2:
			p.helpers = blocks[1]
		case title == "Preparation":
			t.Fatalf("%q has %d blocks of commands, want machines and helpers", title, len(blocks))
		case strings.HasSuffix(title, "The operator"):
			p.operator = section{title, strings.Join(blocks, "")}
		case len(blocks) > 0:
			p.sections = append(p.sections, section{title, strings.Join(blocks, "")})
		}
	}
	return p
}

// commands are the blocks of shell in a text.
func commands(text string) []string {
	var blocks []string
	for _, rest := range strings.Split(text, "```sh\n")[1:] {
		block, _, _ := strings.Cut(rest, "```")
		blocks = append(blocks, block)
	}
	return blocks
}

// run executes the commands of a section, which must print nothing. Like a reader's, the shell continues after an error.
func (p page) run(t *testing.T, s section, machines map[string]string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-uc", p.helpers+s.commands)
	cmd.WaitDelay = time.Second // for what the shell was waiting for
	cmd.Env = os.Environ()
	for name, value := range machines {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("%s: %v\n%s", s.title, err, out)
	}
}
