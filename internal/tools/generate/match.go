package generate

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// matcher is a HeaderMatcher of Envoy.
type matcher struct {
	header     string
	kind, text string // the field of its StringMatcher, and the value of that
	ignoreCase bool
	invert     bool
}

// The kinds of matchers.
const (
	exact    = "exact"
	prefix   = "prefix"
	suffix   = "suffix"
	contains = "contains"
	regex    = "safe_regex"
)

// condition is met by a request that all of its matchers accept.
type condition []matcher

func (m matcher) String() string {
	value, more := quote(m.text), ""
	if m.kind == regex {
		value = "{regex: " + value + "}"
	}
	if m.ignoreCase {
		value += ", ignore_case: true"
	}
	if m.invert {
		more = ", invert_match: true, treat_missing_header_as_empty: true"
	}
	return fmt.Sprintf("{name: %s, string_match: {%s: %s}%s}", quote(m.header), m.kind, value, more)
}

// conditions returns the match of a policy. Envoy's actions have no "or", so there may be several, of which a request
// meets at most one.
func conditions(p *policy.Policy) ([]condition, error) {
	r := p.Route
	paths, err := pathMatchers(r, len(p.Limits) == 0)
	if err != nil {
		return nil, err
	}
	choices := [][]matcher{hostMatchers(r.Hosts), paths, methodMatchers(r.Methods)}
	for _, h := range r.Headers {
		choices = append(choices, []matcher{headerMatcher(h, len(p.Limits) == 0 || len(p.Replaces) > 0)})
	}
	all := []condition{nil}
	for _, choice := range choices {
		var longer []condition
		for _, c := range all {
			for _, m := range choice {
				longer = append(longer, append(slices.Clone(c), m))
			}
		}
		if longer != nil {
			all = longer
		}
	}
	return all, nil
}

// headerMatcher also accepts a value among others, unless the policy lifts a limit. Envoy joins the values of a
// repeated header with commas, whereas a backend usually reads one of them.
func headerMatcher(h policy.Entry, liftsLimit bool) matcher {
	switch expression := `(?:\C*,)?` + regexp.QuoteMeta(h.Value) + `(?:,\C*)?`; {
	case liftsLimit:
		return matcher{header: h.Key, kind: exact, text: h.Value}
	case isSmall(expression):
		return matcher{header: h.Key, kind: regex, text: expression}
	default:
		return matcher{header: h.Key, kind: contains, text: h.Value}
	}
}

// hostMatchers accept the hosts in any case, with a final dot and with a port.
func hostMatchers(hosts []string) (all []matcher) {
	for _, host := range hosts {
		name, isWildcard := strings.CutPrefix(host, "*")
		start, whole, withPort := "(?i)", exact, prefix
		if isWildcard {
			start, whole, withPort = `(?i)\C*`, suffix, contains
		}
		if expression := start + regexp.QuoteMeta(name) + `\.?(?::\C*)?`; isSmall(expression) {
			all = append(all, matcher{header: ":authority", kind: regex, text: expression})
			continue
		}
		for _, name := range []string{name, name + "."} {
			all = append(all, matcher{header: ":authority", kind: whole, text: name, ignoreCase: true},
				matcher{header: ":authority", kind: withPort, text: name + ":", ignoreCase: true})
		}
	}
	return all
}

// pathMatchers accept whole segments of a normalized path. A limit covers every spelling that a backend may take for
// the path. An exemption covers only the one that is written.
func pathMatchers(r *policy.Route, isExemption bool) (all []matcher, err error) {
	if r.Path == "" {
		return nil, nil
	}
	expression, slash, ends := "(?i)"+literal(r.Path), "/?", "?;"
	if isExemption {
		expression, ends = regexp.QuoteMeta(r.Path), "?"
	}
	if r.IsPrefix {
		ends += "/"
	}
	if isExemption || r.IsPrefix {
		slash = ""
	}
	if expression += slash + "(?:[" + ends + `]\C*)?`; isSmall(expression) {
		return []matcher{{header: ":path", kind: regex, text: expression}}, nil
	}
	if !isExemption && strings.ContainsAny(r.Path, reserved) {
		return nil, errors.New("the path is too long for a regular expression of Envoy, which one of " + reserved +
			" in it needs: use a shorter path_prefix")
	}
	for _, path := range slices.Compact([]string{r.Path, r.Path + strings.TrimSuffix(slash, "?")}) {
		all = append(all, matcher{header: ":path", kind: exact, text: path, ignoreCase: !isExemption})
		for _, end := range ends {
			all = append(all, matcher{header: ":path", kind: prefix, text: path + string(end), ignoreCase: !isExemption})
		}
	}
	return all, nil
}

// reserved are the characters of a path that Envoy does not decode, although backends do.
const reserved = "!$&'()+,=:@"

// literal is the regular expression for a path, however it is percent-encoded after Envoy has normalized it.
func literal(path string) (expression string) {
	for _, c := range path {
		part := regexp.QuoteMeta(string(c))
		if strings.ContainsRune(reserved, c) {
			part = fmt.Sprintf("(?:%s|%%%x)", part, c)
		}
		expression += part
	}
	return expression
}

// methodMatchers ignore case, because HTTP/2 lets "post" through and some backends take it for POST.
func methodMatchers(methods []string) (all []matcher) {
	if expression := "(?i)" + strings.Join(methods, "|"); len(methods) > 1 && isSmall(expression) {
		return []matcher{{header: ":method", kind: regex, text: expression}}
	}
	for _, method := range methods {
		all = append(all, matcher{header: ":method", kind: exact, text: method, ignoreCase: true})
	}
	return all
}

// inGo translates an expression of RE2 for package regexp, which has no \C for any byte.
func inGo(expression string) string {
	return strings.NewReplacer(`\\`, `\\`, `\C`, `(?s:.)`).Replace(expression)
}

// isSmall tells whether Envoy accepts a regular expression, whose RE2 program may have 100 instructions by default. RE2
// needs up to three more than Go for k and s, which also have a case outside ASCII, and one for each byte.
func isSmall(expression string) bool {
	parsed, err := syntax.Parse(inGo(expression), syntax.Perl)
	if err != nil {
		return false
	}
	program, err := syntax.Compile(parsed.Simplify())
	lower := strings.ToLower(expression)
	size := len(expression) - utf8.RuneCountInString(expression)
	return err == nil && size+len(program.Inst)+3*(strings.Count(lower, "k")+strings.Count(lower, "s")) <= 90
}

// Mismatch tells why the generated filter does not apply a policy with a Route to a request. It names the header that
// does not match, and is empty if the policy applies.
func Mismatch(p *policy.Policy, request *http.Request) (header string, err error) {
	all, err := conditions(p)
	furthest := -1
	for _, c := range all {
		i := slices.IndexFunc(c, func(m matcher) bool { return !m.accepts(request) })
		if i < 0 {
			return "", nil
		}
		if i > furthest {
			furthest, header = i, c[i].header
		}
	}
	return header, err
}

func (m matcher) accepts(request *http.Request) bool {
	value, text := strings.Join(request.Header.Values(m.header), ","), m.text
	switch m.header {
	case ":authority":
		value = request.Host
	case ":method":
		value = request.Method
	case ":path":
		value = normalized(request)
	}
	if m.ignoreCase {
		value, text = strings.ToLower(value), strings.ToLower(text)
	}
	switch m.kind {
	case regex:
		return regexp.MustCompile("^(?:" + inGo(text) + ")$").MatchString(value) // isSmall has parsed it.
	case prefix:
		return strings.HasPrefix(value, text)
	case suffix:
		return strings.HasSuffix(value, text)
	case contains:
		return strings.Contains(value, text)
	default:
		return value == text
	}
}

var (
	dotParams  = regexp.MustCompile(`(/\.\.?);[^/]*`) // Envoy drops these since 1.39.
	slashes    = regexp.MustCompile(`/+`)
	escapes    = regexp.MustCompile(`%[[:xdigit:]]{2}|[^\w.~/;*` + reserved + `-]`)
	unreserved = regexp.MustCompile(`^[\w.~-]$`)
)

// normalized is the path of a request after Envoy's normalize_path and merge_slashes.
func normalized(request *http.Request) string {
	path := strings.ReplaceAll(cmp.Or(request.URL.RawPath, request.URL.EscapedPath()), `\`, "/")
	path = escapes.ReplaceAllStringFunc(dotParams.ReplaceAllString(path, "$1"), func(text string) string {
		switch decoded, _ := url.PathUnescape(text); {
		case unreserved.MatchString(decoded):
			return decoded
		case text[0] == '%':
			return text
		default:
			return url.PathEscape(text)
		}
	})
	return slashes.ReplaceAllString("/"+new(url.URL).ResolveReference(&url.URL{Path: path}).Path, "/")
}
