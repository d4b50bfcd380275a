package policy

import (
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// This file finds what an author means as a pattern, where it is compared as text.

const toConfirmText = "To confirm, write !!str before the text"

// doubtAt adds a warning to the policy that is being read.
func (r *reader) doubtAt(n *yaml.Node, format string, args ...any) {
	if len(r.doubts) < maxMistakes {
		r.doubts = append(r.doubts, positionOf(n).fault(r.File, format, args...))
	}
}

// routeParameter is a path parameter as many web frameworks write it.
var routeParameter = regexp.MustCompile(`/:(\w+)`)

func (r *reader) checkLiteralPath(n *yaml.Node, p *match.Path) {
	switch path := p.Shown(); {
	case isConfirmed(n):
	case routeParameter.MatchString(path):
		r.mistakeAt(n, "%s is compared as text, so it matches only a path with that colon. For a parameter, write %q. "+
			toConfirmText, path, routeParameter.ReplaceAllString(path, "/{$1}"))
	case p.IsPrefix && strings.ContainsAny(path[len(path)-1:], ".:-_"):
		r.doubtAt(n, "path_prefix %s matches only whole segments. For all that begin so, write %q", path, path+"{rest}")
	}
}

func (r *reader) checkLiteralMethod(n *yaml.Node, method string) {
	if (method == "ANY" || method == "ALL") && !isConfirmed(n) {
		r.mistakeAt(n, "the method %s is compared as text, and no client sends it. For all methods, leave out methods. "+
			toConfirmText, method)
	}
}

// meantAsWildcard accepts *bot*, *.example.com and bot*, but not *, text/* or admin:*, which are usual values.
var meantAsWildcard = regexp.MustCompile(`^\*[^:]*[[:alnum:]]|^[\w -]*[[:alnum:]][ _-]?\*$`)

// checkLiteralValue does not quote the value, which may be a secret.
func (r *reader) checkLiteralValue(n *yaml.Node, of match.Attribute) {
	if !strings.Contains(n.Value, "*") || n.Value == "*/*" || isConfirmed(n) { // */* is a value of the header accept.
		return
	}
	report := r.doubtAt
	if meantAsWildcard.MatchString(n.Value) && !strings.HasPrefix(n.Value, "*/*") {
		report = r.mistakeAt
	}
	report(n, "the * in the value of %v is compared as text, so it matches only a *. For a wildcard, write "+
		"{wildcard: VALUE}, in which only * is special. "+toConfirmText, of)
}

// checkLiteralRange finds a CIDR range as the value of a descriptor's entry. Envoy's action masked_remote_address sends
// such a text, and remote_address never does. What another key has is not known.
func (r *reader) checkLiteralRange(n *yaml.Node, key string) {
	if key == "masked_remote_address" || !rangeForm.MatchString(n.Value) || isConfirmed(n) {
		return
	}
	report := r.doubtAt
	if key == "remote_address" {
		report = r.mistakeAt
	}
	report(n, "a CIDR range in a descriptor is compared as text, and matches no address. Put it into an override. "+
		toConfirmText)
}
