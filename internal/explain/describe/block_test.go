package describe

import (
	"strings"
	"testing"
)

func TestWrap_BreaksAtTheBestPlace(t *testing.T) {
	x := func(n int) string { return strings.Repeat("x", n) }
	for name, c := range map[string]struct{ text, want string }{
		"a full line":       {x(98) + " é\n", x(98) + " é\n"},
		"at a space":        {x(100) + ` "a  b"`, x(100) + "\n    " + `"a  b"`},
		"after a separator": {x(60) + "," + x(60), x(60) + ",\n    " + x(60)},
		"within a word":     {x(200), x(100) + "\n    " + x(96) + "\n    " + x(4)},
		"each line":         {x(60) + "\n" + x(60), x(60) + "\n" + x(60)},
	} {
		if got := Wrap(c.text); got != c.want {
			t.Errorf("%s: got\n%s\nwant\n%s", name, got, c.want)
		}
	}
}
