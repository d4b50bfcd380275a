package lint

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// The filters that 0.3.0 has generated keep their notes and the service's mark in private request headers.

// private is what the configuration of a filter says about the private headers.
type private struct {
	names []string
	// hasPrefix is true if it names all of them by their prefix, as a filter does that removes them.
	hasPrefix bool
}

var privateHeader = regexp.MustCompile(match.PrivateHeader + `[\w.-]*`)

// privateIn reads a configuration once, because it can be long and is the same for most routes.
func (c *config) privateIn(typed *anypb.Any) private {
	p, isRead := c.private[typed]
	if !isRead && strings.Contains(string(typed.GetValue()), match.PrivateHeader) {
		text, _ := protojson.Marshal(typed) // Types that are not linked in have become Structs.
		p.names = slices.Compact(slices.Sorted(slices.Values(privateHeader.FindAllString(string(text), -1))))
		if p.hasPrefix = slices.Contains(p.names, match.PrivateHeader); p.hasPrefix {
			p.names = p.names[1:]
		}
	}
	c.private[typed] = p
	return p
}

func isNoMark(header string) bool {
	return header != match.Early.MarkHeader() && header != match.Late.MarkHeader()
}

// privateHeaders follows those through the filters of a route. A generated filter that was removed or moved shows as
// one that reads a header which is not there.
func (l *linter) privateHeaders(r *route, where string) {
	set, stages := map[string]bool{}, r.stages()
	var isClean, hasWarned bool
	for i, f := range r.filters {
		p := l.privateIn(r.inForce(f))
		switch {
		case len(set) > 0 && !hasWarned && f.Is("aws_lambda", "aws_request_signing", "ext_authz"):
			hasWarned = true
			l.warn("generated/private", where, "the generated filters pass their notes in "+match.PrivateHeader+
				"* request headers, which "+f.GetName()+" signs or sends on")
		case len(p.names) == 0 && !p.hasPrefix:
		case len(l.notesIn(r.inForce(f)).read) > 0: // It names a header only for replicas of 0.3.0.
		case f.Is("header_mutation") && !p.hasPrefix && !slices.ContainsFunc(p.names, isNoMark): // It removes those.
		case limiting.MatchString(f.GetTypedConfig().GetTypeUrl()):
			if lacks := slices.IndexFunc(p.names, func(name string) bool { return !set[name] }); lacks >= 0 {
				l.fail("generated", where, f.GetName()+" reads the header "+p.names[lacks]+", which no filter in front of it "+
					"sets: a generated filter was removed, moved or disabled")
			} else if !isClean {
				l.fail("generated", where, "no filter removes a client's "+match.PrivateHeader+"* headers, "+
					"so the client chooses what is counted")
			}
		case f.Is("header_mutation"):
			if p.hasPrefix {
				clear(set)
			}
			if !isClean && len(p.names) > 0 {
				l.changedBeforeNote(r.filters[:i], f, where)
			}
			isClean = isClean || p.hasPrefix
			for _, name := range p.names {
				set[name] = true
			}
		}
		for _, s := range stages {
			if s.position == i && s.usesHeaders() {
				set[s.name.MarkHeader()] = true // The service sets it.
			}
		}
	}
	if len(set) > 0 && isClean {
		l.warn("generated", where, "no filter removes the "+match.PrivateHeader+"* headers, so they reach the backend")
	}
}
