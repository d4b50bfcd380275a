package generate

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// list writes a YAML block sequence that follows a key.
func list[T any](items []T) string {
	var text strings.Builder
	for _, item := range items {
		text.WriteString("\n- " + indent(fmt.Sprint(item)))
	}
	return text.String()
}

// indent indents all lines but the first.
func indent(text string) string { return indentBy(1, text) }

func indentBy(levels int, text string) string {
	return strings.ReplaceAll(text, "\n", "\n"+strings.Repeat("  ", levels))
}

// quote writes text as a YAML string. The escapes of Go are also those of YAML.
func quote(text string) string { return strconv.Quote(text) }

var unsafeInCEL = regexp.MustCompile(`[^\w.:/-]`)

// celString writes text as a CEL string without any character that means something to CEL or to a format string.
func celString(text string) string {
	return "'" + unsafeInCEL.ReplaceAllStringFunc(text, func(c string) string {
		return fmt.Sprintf(`\U%08x`, []rune(c)[0])
	}) + "'"
}

func celList(texts []string) string {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = celString(text)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

// seconds uses no float, which can have more than the nine decimals that Envoy accepts.
func seconds(d time.Duration) string {
	decimals := strings.TrimRight(fmt.Sprintf(".%09d", d%time.Second), ".0")
	return fmt.Sprintf("%d%ss", d/time.Second, decimals)
}
