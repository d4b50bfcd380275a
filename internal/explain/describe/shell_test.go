package describe

import (
	"os/exec"
	"strings"
	"testing"
)

func TestShellWords_AreReadBackByAnyShell(t *testing.T) {
	t.Parallel()
	args := []string{
		"plain=1", "", "a b", "a|b", "o'brien", `"$(false)" \n`, "`false`", "*", "~", "#", "!!", "Zoë Ltd", "%s", "-n\t%d\\",
		"a\x1b[2J7", "it's\nhere", "end\n\n", "\n", "\xff\xfe", "\u202e)\"",
	}
	words := ShellWords(args)
	if strings.ContainsAny(words, "\x1b\t\u202e") {
		t.Errorf("a terminal gets control characters: %q", words)
	}
	for _, shell := range []string{"dash", "bash"} {
		out, err := exec.CommandContext(t.Context(), shell, "-c", `printf '%s\0' `+words).CombinedOutput()
		if want := strings.Join(args, "\x00") + "\x00"; err != nil || string(out) != want {
			t.Errorf("%s reads %s\nas   %q (%v)\nwant %q", shell, words, out, err, want)
		}
	}
}
