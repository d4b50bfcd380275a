package match

import (
	"errors"
	"slices"
	"strconv"
	"strings"
)

// Path is the path or path_prefix of an alternative. The zero value covers every path.
type Path struct {
	// Text is as the policy file has it, without a final slash unless it is "/".
	Text     string
	IsPrefix bool

	segments []segment
}

// segment is text, or a parameter with text before and after it. The text is decoded.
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
		text, rest, ok := nextSegment(path)
		if !ok || !p.segments[i].covers(text, asWritten) {
			return false
		}
		path = rest
	}
	return p.IsPrefix || path == "" || path == "/" && !asWritten
}

func (s *segment) covers(text string, asWritten bool) bool {
	equal := func(a, b string) bool { return a == b || !asWritten && equalFold(a, b) }
	if s.parameter == "" {
		return equal(text, s.before)
	}
	end := len(text) - len(s.after)
	return end > len(s.before) && equal(text[:len(s.before)], s.before) && equal(text[end:], s.after)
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

// normalizations are what proxies and backends do to a path. Each of them does some of these, in an order of its own.
var normalizations = [...]func(string) string{
	func(path string) string { return unescape(path, func(c byte) bool { return c == '.' }) },
	func(path string) string { return unescape(path, func(c byte) bool { return c == '/' || c == '\\' }) },
	func(path string) string { return decodeText(unescape(path, anyByte)) },
	func(path string) string { return strings.ReplaceAll(path, `\`, "/") },
	dropParameters,
	mergeSlashes,
	resolveDots,
}

// Bounds of the readings of one path. A path that a client has not made up for the purpose has a few.
const (
	maxReadings     = 512
	maxReadingBytes = 256 << 10
)

var errAmbiguous = errors.New("the path has too many escapes, dot segments and parameters to tell what it means")

// appendReadings appends every path that normalizations can make of a path, in any order.
func appendReadings(readings []string, path string) ([]string, error) {
	path, _, _ = strings.Cut(path, "?")
	readings = append(readings, decodeText(path))
	if !isAmbiguous(readings[0]) {
		return readings, nil
	}
	size := len(path)
	for i := 0; i < len(readings); i++ {
		for _, normalize := range normalizations {
			if next := normalize(readings[i]); !slices.Contains(readings, next) {
				readings, size = append(readings, next), size+len(next)
			}
		}
		if len(readings) > maxReadings || size > maxReadingBytes {
			return readings, errAmbiguous
		}
	}
	return readings, nil
}

// isAmbiguous is false for nearly all paths, which no normalization changes.
func isAmbiguous(path string) bool {
	return strings.ContainsAny(path, `%;\`) || strings.Contains(path, "//") || strings.Contains(path, "/.")
}

// decodeText decodes the escapes that cannot change the structure of a path.
func decodeText(path string) string {
	return unescape(path, func(c byte) bool { return strings.IndexByte(`/\;.%`, c) < 0 })
}

func anyByte(byte) bool { return true }

// unescape decodes the escapes of the chosen bytes. It leaves malformed ones alone.
func unescape(text string, isChosen func(byte) bool) string {
	if !strings.Contains(text, "%") {
		return text
	}
	decoded := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if c, ok := escapeAt(text, i); ok && isChosen(c) {
			decoded, i = append(decoded, c), i+2
		} else {
			decoded = append(decoded, text[i])
		}
	}
	return string(decoded)
}

func escapeAt(text string, i int) (c byte, ok bool) {
	const digits = "0123456789abcdefABCDEF"
	if text[i] != '%' || i+2 >= len(text) || strings.Trim(text[i+1:i+3], digits) != "" {
		return 0, false
	}
	n, _ := strconv.ParseUint(text[i+1:i+3], 16, 8)
	return byte(n), true
}

// dropParameters removes what follows a semicolon in each segment, as servlet containers do.
func dropParameters(path string) string {
	if !strings.Contains(path, ";") {
		return path
	}
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		segments[i], _, _ = strings.Cut(segment, ";")
	}
	return strings.Join(segments, "/")
}

func mergeSlashes(path string) string {
	for strings.Contains(path, "//") {
		path = strings.ReplaceAll(path, "//", "/")
	}
	return path
}

// resolveDots removes the segments . and .. as RFC 3986 does. Unlike path.Clean, it keeps empty segments.
func resolveDots(path string) string {
	if !strings.HasPrefix(path, "/") || !strings.Contains(path, "/.") {
		return path
	}
	var kept []string
	for segment := range strings.SplitSeq(path[1:], "/") {
		switch segment {
		case ".":
		case "..":
			kept = kept[:max(0, len(kept)-1)]
		default:
			kept = append(kept, segment)
		}
	}
	if strings.HasSuffix(path, "/.") || strings.HasSuffix(path, "/..") {
		kept = append(kept, "")
	}
	return "/" + strings.Join(kept, "/")
}
