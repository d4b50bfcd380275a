package match

import (
	"strings"
	"unicode/utf8"
)

// Path is the path or path_prefix of an alternative. The zero value covers every path.
// Its name and field names are hashed, so they must not change: see internal/fingerprint.
type Path struct {
	// Text is as the policy file has it, without a final slash unless it is "/".
	Text     string
	IsPrefix bool

	segments []segment
}

// segment is text, or a parameter with text before and after it. The text is decoded.
// Its name and field names are hashed, so they must not change: see internal/fingerprint.
type segment struct{ before, parameter, after string }

// NewPath returns the pattern for a clean path that begins with a slash. Each segment can have one {parameter}.
func NewPath(text string, isPrefix bool) Path {
	if text == "" || isPrefix && text == "/" {
		return Path{}
	}
	p := Path{Text: text, IsPrefix: isPrefix}
	for written := range strings.SplitSeq(text[1:], "/") {
		before, rest, _ := strings.Cut(written, "{")
		parameter, after, _ := strings.Cut(rest, "}")
		p.segments = append(p.segments, segment{decodeText(before), parameter, decodeText(after)})
	}
	return p
}

// Parameters returns the names of the parameters, in order.
func (p *Path) Parameters() (names []string) {
	for _, s := range p.segments {
		if s.parameter != "" {
			names = append(names, s.parameter)
		}
	}
	return names
}

// IsSet tells whether p restricts the path.
func (p *Path) IsSet() bool { return p.Text != "" }

// String shows a prefix as in /ocr/**.
func (p *Path) String() string {
	if p.IsPrefix {
		return p.Text + "/**"
	}
	return p.Text
}

// Literal returns a path or prefix in lower case that covers all that p covers, and that a proxy can compare as plain
// text. It ends before the first parameter, and is empty for all paths.
func (p *Path) Literal() (text string, isPrefix bool) {
	if before, _, isTemplate := strings.Cut(p.Text, "{"); isTemplate {
		return strings.ToLower(before[:strings.LastIndexByte(before, '/')]), true
	}
	return strings.ToLower(p.Text), p.IsPrefix || !p.IsSet()
}

// holds tells how sure it is that p covers a path with these readings.
func (p *Path) holds(readings []string, asWritten bool) certainty {
	if !p.IsSet() {
		return surely
	}
	covered := 0
	for _, reading := range readings {
		if p.covers(reading, asWritten) {
			covered++
		}
	}
	return certaintyOf(covered, len(readings))
}

// covers tells whether p covers one reading. Unless asWritten is set, it accepts any case and a final slash.
func (p *Path) covers(path string, asWritten bool) bool {
	for i := range p.segments {
		var ok bool
		if path, ok = p.segments[i].cut(path, asWritten); !ok {
			return false
		}
	}
	return p.IsPrefix || path == "" || path == "/" && !asWritten
}

// cut removes the first segment from a path, and tells whether s covers it. Only a parameter needs the end of a segment
// that is longer than s.
func (s *segment) cut(path string, asWritten bool) (rest string, ok bool) {
	equal := func(a, b string) bool { return a == b || !asWritten && equalFold(a, b) }
	if s.parameter == "" {
		end := 1 + len(s.before)
		if len(path) < end || path[0] != '/' || len(path) > end && path[end] != '/' {
			return "", false
		}
		return path[end:], equal(path[1:end], s.before)
	}
	text, rest, _ := nextSegment(path)
	end := len(text) - len(s.after)
	return rest, end > len(s.before) && equal(text[:len(s.before)], s.before) && equal(text[end:], s.after)
}

// parameter returns the value of a parameter in a reading that p covers.
func (p *Path) parameter(name, path string) string {
	for _, s := range p.segments {
		var text string
		if text, path, _ = nextSegment(path); s.parameter == name {
			return text[len(s.before) : len(text)-len(s.after)]
		}
	}
	return ""
}

// nextSegment cuts the first segment off a path. The rest is empty, or begins with a slash.
func nextSegment(path string) (segment, rest string, ok bool) {
	if path, ok = strings.CutPrefix(path, "/"); !ok {
		return "", "", false
	}
	if end := strings.IndexByte(path, '/'); end >= 0 {
		return path[:end], path[end:], true
	}
	return path, "", true
}

// equalFold ignores the case of ASCII letters only, as Envoy does.
func equalFold(a, b string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range len(a) {
		if lower(a[i]) != lower(b[i]) {
			return false
		}
	}
	return true
}

func lower(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}

func appendLower(b []byte, text string) []byte {
	for i := range len(text) {
		b = append(b, lower(text[i]))
	}
	return b
}

// toLower is strings.ToLower, which is slow for a long text whose case changes often.
func toLower(text string) string {
	if len(text) > ordinaryBytes && isASCII(text) {
		return string(appendLower(make([]byte, 0, len(text)), text))
	}
	return strings.ToLower(text)
}

func isASCII(text string) bool {
	for i := range len(text) {
		if text[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}
