package describe

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

var needsNoQuotes = regexp.MustCompile(`^[\pL\pN_=@%+:,./-]+$`)

// ShellWords writes arguments so that any POSIX shell reads them back, and a terminal gets no escape sequence. No shell
// can pass a zero byte.
func ShellWords(args []string) string {
	words := make([]string, len(args))
	for i, arg := range args {
		words[i] = shellWord(arg)
	}
	return strings.Join(words, " ")
}

func shellWord(arg string) string {
	switch {
	case needsNoQuotes.MatchString(arg):
		return arg
	case utf8.ValidString(arg) && !strings.ContainsFunc(arg, func(r rune) bool { return !strconv.IsPrint(r) }):
		return "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	// POSIX quotes have no escapes, but printf does. A command substitution drops the line breaks at its end.
	text := strings.TrimRight(arg, "\n")
	var format strings.Builder
	for i, b := range []byte(text) {
		if b < ' ' || b > '~' || strings.IndexByte(`'\%!`, b) >= 0 || i == 0 && b == '-' {
			fmt.Fprintf(&format, `\%03o`, b)
		} else {
			format.WriteByte(b)
		}
	}
	word := `"$(printf '` + format.String() + `')"`
	if breaks := arg[len(text):]; breaks != "" {
		word += "'" + breaks + "'"
	}
	return word
}
