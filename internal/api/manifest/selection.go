package manifest

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// Selection says which requests a stage asks about: all, or those with one of the hosts or one of the paths.
type Selection struct {
	All bool `json:"all,omitempty"`
	// Hosts are as in match.Alternative.
	Hosts []string `json:"hosts,omitempty"`
	// Paths and Prefixes are in lower case.
	Paths    []string `json:"paths,omitempty"`
	Prefixes []string `json:"prefixes,omitempty"`
}

func (s *Selection) len() int {
	if s == nil {
		return 0
	}
	return len(s.Hosts) + len(s.Paths) + len(s.Prefixes)
}

// gap names requests of a spec that the stage does not ask about. It leaves out the values of headers, which can be
// credentials and must not reach the log.
func (s *Selection) gap(spec *match.Spec) (why string) {
	for i := range spec.Alternatives {
		if a := &spec.Alternatives[i]; !s.All && !s.coversPath(&a.Path) && !s.coversHosts(a.Hosts) {
			return "does not call the service for " + (&match.Alternative{Hosts: a.Hosts, Path: a.Path}).String()
		}
	}
	return ""
}

func (s *Selection) coversPath(p *match.Path) bool {
	text, isPrefix := p.Literal()
	if !isPrefix && slices.Contains(s.Paths, text) {
		return true
	}
	return slices.ContainsFunc(s.Prefixes, func(prefix string) bool {
		rest, ok := strings.CutPrefix(text, prefix)
		return ok && (rest == "" || rest[0] == '/')
	})
}

func (s *Selection) coversHosts(hosts []string) bool {
	for _, host := range hosts {
		if !slices.ContainsFunc(s.Hosts, func(pattern string) bool { return match.CoversHost(pattern, host) }) {
			return false
		}
	}
	return len(hosts) > 0
}

// maxSelected bounds the hosts and the paths of a selection, which Envoy tests for every request.
const maxSelected = 64

// Select returns a short selection that covers the specs. The more there are, the wider it is.
func Select(specs []*match.Spec) Selection {
	for depth := 16; depth > 0; depth-- {
		if s := selectSegments(specs, depth); s.isShort() {
			return s
		}
	}
	return Selection{All: true}
}

// isShort tells whether s is quick to test, and leaves room in the manifest for another stage and the attributes.
func (s *Selection) isShort() bool {
	text, _ := json.Marshal(s) // It has only strings, a boolean and lists.
	return len(s.Hosts) <= maxSelected && len(s.Paths)+len(s.Prefixes) <= maxSelected && len(text) <= MaxBytes/5
}

// selectSegments selects each alternative by at most so many segments of its path, or else by its hosts.
func selectSegments(specs []*match.Spec, depth int) (s Selection) {
	for _, spec := range specs {
		for i := range spec.Alternatives {
			a := &spec.Alternatives[i]
			text, isPrefix := a.Path.Literal()
			if segments := strings.Split(text, "/"); len(segments) > 1+depth {
				text, isPrefix = strings.Join(segments[:1+depth], "/"), true
			}
			switch {
			case text == "" && a.Hosts == nil:
				return Selection{All: true}
			case text == "":
				s.Hosts = append(s.Hosts, a.Hosts...)
			case isPrefix:
				s.Prefixes = append(s.Prefixes, text)
			default:
				s.Paths = append(s.Paths, text)
			}
		}
	}
	for _, list := range [...]*[]string{&s.Hosts, &s.Paths, &s.Prefixes} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	return s
}
