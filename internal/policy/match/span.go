package match

import (
	"slices"
	"strings"
)

// SpanEnd ends a parameter that spans one or more segments, as in /files/{name...}.
const SpanEnd = "...}"

// span is the part of a Path from its {name...} on.
type span struct {
	segment
	following []segment
}

// HasSpan tells whether p has a {name...}.
func (p *Path) HasSpan() bool { return p.span != nil }

// allSegments returns the segments as they are written, with the span as one of them.
func (p *Path) allSegments() []segment {
	if p.span == nil {
		return p.segments
	}
	return slices.Concat(p.segments, []segment{p.span.segment}, p.span.following)
}

// cut divides a path into the segments that the span takes, and the rest. It tells whether both are covered. In a
// prefix, the span takes as few as it can, so that nothing that a client appends changes a parameter.
func (s *span) cut(path string, isPrefix, asWritten bool) (text, rest string, ok bool) {
	if path, ok = strings.CutPrefix(path, "/"); !ok {
		return "", "", false
	}
	if isPrefix {
		for end := range len(path) + 1 {
			if (end == len(path) || path[end] == '/') && s.canEnd(path, end, asWritten) {
				return path[:end], path[end:], true
			}
		}
		return "", "", false
	}
	if !asWritten {
		path = strings.TrimSuffix(path, "/")
	}
	end := len(path)
	for range s.following {
		if end = strings.LastIndexByte(path[:end], '/'); end < 0 {
			return "", "", false
		}
	}
	return path[:end], path[end:], s.canEnd(path, end, asWritten)
}

func (s *span) canEnd(path string, end int, asWritten bool) bool {
	_, isFollowed := cutAll(s.following, path[end:], asWritten)
	return isFollowed && s.surrounds(path[:end], asWritten)
}

// steps estimates the work to find the end of the span in readings that are not ordinary.
func (p *Path) steps(readings []string) (steps int) {
	const ordinarySteps = 512
	if p.span == nil || !p.IsPrefix && p.span.following == nil {
		return 0
	}
	for _, path := range readings {
		if steps += len(path) / 16; p.IsPrefix {
			steps += strings.Count(path, "/") * (1 + len(p.span.following))
		}
	}
	if steps <= ordinarySteps {
		return 0
	}
	return steps
}

// mayLoseEnding tells whether a backend may not see what follows the span. Behind a proxy that decodes the path,
// /login%3F.css is /login with a query.
func (p *Path) mayLoseEnding(reading string) bool {
	has := func(c byte) bool { return strings.IndexByte(reading, c) >= 0 }
	return !strings.HasSuffix(p.Text, SpanEnd) && (has('?') || has('#') || has(0))
}
