package match

import (
	"bytes"
	"errors"
	"strings"
)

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

var errAmbiguous = errors.New("the path has too many escapes, dot segments and parameters to tell what it means")

// readPath finds the readings of the path that policies can tell apart. If that costs too much, it keeps only what all
// readings have in common, and returns an error unless that is enough for the enforced policies.
func (x *Index) readPath(r *Request) error {
	if !x.paths.hasMore {
		r.readings = append(r.readings[:0], r.Path)
		return nil
	}
	path, _, _ := strings.Cut(r.Path, "?")
	path = decodeText(path)
	r.readings = append(r.readings[:0], path)
	if !isAmbiguous(path) {
		return nil
	}
	common := commonSegments(path)
	if !x.paths.readsBeyond(common) {
		return nil
	}
	if all, ok := addReadings(r.readings); ok {
		r.readings = all
		return nil
	}
	if common == "" {
		r.readings = r.readings[:0]
	}
	if x.enforcedPaths.readsBeyond(common) {
		return errAmbiguous
	}
	return nil
}

// addReadings adds every path that normalizations can make of the one in readings, in any order. It returns false if
// that takes more than maxSteps, besides a few passes over the bytes.
func addReadings(readings []string) ([]string, bool) {
	known := map[string]bool{readings[0]: true}
	left := maxSteps + len(readings[0])/4
	for i := 0; i < len(readings); i++ {
		path := readings[i]
		if left -= stepsToNormalize(path); left < 0 {
			return nil, false
		}
		for _, normalize := range normalizations {
			if next := normalize(path); next != path && !known[next] {
				readings, known[next] = append(readings, next), true
			}
		}
	}
	return readings, true
}

// stepsToNormalize estimates the work of all normalizations. They skip quickly over other characters than these.
func stepsToNormalize(path string) int {
	count := func(c string) int { return strings.Count(path, c) }
	return 48 + len(path)/16 + 4*count("%") + 2*(count("/")+count(`\`)) + count(";") + count(".")/2
}

// isAmbiguous is false for nearly all paths, which no normalization changes.
func isAmbiguous(path string) bool { return ambiguousFrom(path) < len(path) }

// ambiguousFrom returns the first place at which a normalization may change a path, or else its length.
func ambiguousFrom(path string) int {
	end := len(path)
	for _, text := range [...]string{"%", ";", `\`, "//", "/."} {
		if i := strings.Index(path[:min(end+1, len(path))], text); i >= 0 {
			end = min(end, i)
		}
	}
	return end
}

// commonSegments returns whole segments with which every reading of an ambiguous path begins.
func commonSegments(path string) string {
	end := strings.LastIndexByte(path[:ambiguousFrom(path)+1], '/')
	if end <= 0 || mayClimb(path) {
		return ""
	}
	return path[:end]
}

// mayClimb tells whether any reading of a path can have the segment "..". It decodes escapes of any depth in one pass.
func mayClimb(path string) bool {
	decoded := make([]byte, 0, len(path))
	for i := range len(path) {
		c := path[i]
		for n := len(decoded); n >= 2 && decoded[n-2] == '%'; n = len(decoded) {
			escaped, ok := fromHex(decoded[n-1], c)
			if !ok {
				break
			}
			decoded, c = decoded[:n-2], escaped
		}
		if n := len(decoded); c == '.' && n >= 2 && decoded[n-1] == '.' && (decoded[n-2] == '/' || decoded[n-2] == '\\') {
			return true
		}
		decoded = append(decoded, c)
	}
	return false
}

// decodeText decodes the escapes that cannot change the structure of a path.
func decodeText(path string) string {
	return unescape(path, func(c byte) bool { return c != '/' && c != '\\' && c != ';' && c != '.' && c != '%' })
}

func anyByte(byte) bool { return true }

// unescape decodes the escapes of the chosen bytes. It leaves malformed ones alone.
func unescape(text string, isChosen func(byte) bool) string {
	var decoded strings.Builder
	copied := 0
	for i := 0; i+2 < len(text); i++ {
		if text[i] != '%' {
			skipped := strings.IndexByte(text[i:len(text)-2], '%')
			if skipped < 0 {
				break
			}
			i += skipped
		}
		c, ok := fromHex(text[i+1], text[i+2])
		if !ok {
			continue
		}
		if isChosen(c) {
			if copied == 0 {
				decoded.Grow(len(text))
			}
			decoded.WriteString(text[copied:i])
			decoded.WriteByte(c)
			copied = i + 3
		}
		i += 2
	}
	if copied == 0 {
		return text
	}
	decoded.WriteString(text[copied:])
	return decoded.String()
}

func fromHex(high, low byte) (c byte, ok bool) {
	high, low = hexDigit(high), hexDigit(low)
	return high<<4 | low, high|low < 16
}

// hexDigit returns the value of a digit, and 16 for any other character.
func hexDigit(c byte) byte {
	if c-'0' < 10 {
		return c - '0'
	}
	if c = (c | 0x20) - 'a'; c < 6 {
		return c + 10
	}
	return 16
}

// dropParameters removes what follows a semicolon in each segment, as servlet containers do.
func dropParameters(path string) string {
	if !strings.Contains(path, ";") {
		return path
	}
	var kept strings.Builder
	kept.Grow(len(path))
	for {
		before, parameters, _ := strings.Cut(path, ";")
		kept.WriteString(before)
		end := strings.IndexByte(parameters, '/')
		if end < 0 {
			return kept.String()
		}
		path = parameters[end:]
	}
}

func mergeSlashes(path string) string {
	if !strings.Contains(path, "//") {
		return path
	}
	var merged strings.Builder
	merged.Grow(len(path))
	for {
		end := strings.Index(path, "//")
		if end < 0 {
			merged.WriteString(path)
			return merged.String()
		}
		merged.WriteString(path[:end+1])
		path = strings.TrimLeft(path[end:], "/")
	}
}

// resolveDots removes the segments . and .. as RFC 3986 does. Unlike path.Clean, it keeps empty segments.
func resolveDots(path string) string {
	if !strings.HasPrefix(path, "/") || !strings.Contains(path, "/.") {
		return path
	}
	kept := make([]byte, 0, len(path))
	for segment := range strings.SplitSeq(path[1:], "/") {
		switch segment {
		case ".":
		case "..":
			kept = kept[:max(0, bytes.LastIndexByte(kept, '/'))]
		default:
			kept = append(append(kept, '/'), segment...)
		}
	}
	if strings.HasSuffix(path, "/.") || strings.HasSuffix(path, "/..") {
		kept = append(kept, '/')
	}
	return string(kept)
}
