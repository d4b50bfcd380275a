package generate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/envoyregex"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file finds the value of a path parameter for a bucket of the fallback. CEL cannot search the bytes of a note, so
// the filter that picks query parameters also picks it from the path that the client has sent. If a path is too long
// for that filter's regular expression, CEL cuts the value out of the current path, by its position.

const (
	// plainParameter matches two spellings of a value: without escapes, or with all punctuation escaped. CEL cannot fold
	// case here, so each choice of capitals has its own bucket. By address, a client's IDs would all share one.
	plainParameter = `^(?:[0-9A-Za-z._~/,:@|-]+|(?:[0-9A-Za-z._~/-]|%(?:2[0C]|3A|40|7C))+)$`
	// pathSegment ends before the query. A value with other than these characters is ambiguous, and not worth picking.
	pathSegment, valueCharacters = `[!-.0->@-~]+`, `[!$-.0-;=@-Z_a-|~]+`
	// oddParameter matches those of them that the service may read as another value.
	oddParameter = `^0\d+$|(?:^|/)(?:\.\.?)?(?:/|$)`
)

// parameterExpressions returns the regular expressions with which the filter picks a parameter of r.
func parameterExpressions(r *policy.Policy, name string) (expressions []string) {
	for _, a := range r.Spec.Alternatives {
		expressions = append(expressions, parameterExpression(a.Path.Text, a.Path.IsPrefix, name))
	}
	return filtered(expressions, envoyregex.IsSmall)
}

// parameterExpression has the value of a parameter as its group. It turns any other path into the empty text, which
// Envoy does not store.
func parameterExpression(path string, isPrefix bool, name string) string {
	value, ending := valueCharacters, `/?(?:\?\C*)?`
	before, after, isOneSegment := strings.Cut(path, "{"+name+"}")
	if !isOneSegment {
		before, after, _ = strings.Cut(path, "{"+name+match.SpanEnd)
		value += "(?:/" + valueCharacters + ")*?"
	}
	if isPrefix {
		ending = `(?:[/?]\C*)?`
	}
	whole := fmt.Sprintf(`^(?i:%s)(%s)(?i:%s)%s$|^\C+`,
		envoyregex.Template(before), value, envoyregex.Template(after), ending)
	return strings.ReplaceAll(whole, envoyregex.AnySegment, pathSegment)
}

// reading is how one alternative reads a parameter, in CEL.
type reading struct {
	// applies tells whether the request has the path of the alternative, and value is the parameter then.
	applies, value string
	// needsPath is true if both hold only while no filter has changed the path.
	needsPath bool
}

// readingOf returns false if Envoy cannot find the parameter in this path.
func readingOf(p *match.Path, name string) (reading, bool) {
	if expression := parameterExpression(p.Text, p.IsPrefix, name); envoyregex.IsSmall(expression) {
		value, exists := metadataValue([]string{notes, expression})
		return reading{applies: exists, value: value}, true
	}
	before, _, _ := strings.Cut(strings.Replace(p.Text, "{"+name+match.SpanEnd, "{"+name+"}", 1), "{"+name+"}")
	byPosition := parameterExpression(envoyregex.OnlySegment(p.Text, strings.Count(before, "/")-1), p.IsPrefix, name)
	byPosition = strings.ReplaceAll(byPosition, valueCharacters, pathSegment) // It leaves room for more segments.
	var tests []string
	for _, part := range patternOf(p).form().Parts(patternOf(p).text) {
		tests = append(tests, "request.url_path.matches("+celString("^"+part+"$")+")")
	}
	value := fmt.Sprintf("re.extract(request.url_path, %s, %s)", celString(byPosition), celString(`\1`))
	isPlaced := !p.IsPrefix || !p.HasSpan()
	return reading{strings.Join(tests, " && "), value, true}, tests != nil && isPlaced && envoyregex.IsSmall(byPosition)
}

// parameterValue returns the expression for a key from the path. The first alternative with the request's path has it.
// Where Envoy cannot tell the value, the whole path stands in for it: the address would join all values of a client.
func (s *stage) parameterValue(r *policy.Policy, name string) (cel string) {
	address, path := clientNote.inCEL(), pathNote.inCEL()
	otherwise := address
	for i := range r.Spec.Alternatives {
		a := &r.Spec.Alternatives[i]
		own, ok := readingOf(&a.Path, name)
		if !ok {
			s.warnOfOutage(r, "has a bucket for each path instead of each {%s}, because %s is too long for Envoy's "+
				"regular expressions: shorten it, or use fail_closed", name, a.Path.Text)
			otherwise = path
			continue
		}
		if own.needsPath {
			cel += fmt.Sprintf("bytes(request.url_path) != %s ? %[1]s : ", path)
		}
		for _, other := range rivalsOf(r.Spec, i, name) {
			s.warnOfOutage(r, "has a bucket for each path that both %s and %s match, because they have {%s} in different "+
				"places: put them into different policies", a.Path.Text, other.Text, name)
			if later, ok := readingOf(other, name); ok {
				cel += fmt.Sprintf("%s && %s ? %s : ", own.applies, later.applies, path)
			}
		}
		cel += fmt.Sprintf("%s ? (%s.matches(%s) && !%[2]s.matches(%[4]s) ? %[2]s : %[5]s) : ",
			own.applies, own.value, celString(plainParameter), celString(oddParameter), address)
	}
	return cel + otherwise
}

// rivalsOf returns the paths of later alternatives that may read another value from a path of this one. They apply if
// this one asks for more than its path, such as a method, and the request lacks that.
func rivalsOf(spec *match.Spec, i int, name string) (rivals []*match.Path) {
	a := &spec.Alternatives[i]
	if a.Hosts == nil && a.Methods == nil && a.Conditions == nil {
		return nil
	}
	place := func(p *match.Path) string {
		hasName := func(segment string) bool {
			return strings.Contains(segment, "{"+name+"}") || strings.Contains(segment, "{"+name+match.SpanEnd)
		}
		if segments := strings.Split(p.Text, "/"); !p.HasSpan() {
			index := slices.IndexFunc(segments, hasName)
			return fmt.Sprint(index, segments[index])
		}
		return fmt.Sprint(p.Text, p.IsPrefix)
	}
	for j := i + 1; j < len(spec.Alternatives); j++ {
		if other := &spec.Alternatives[j].Path; a.Path.MayOverlap(other) && place(&a.Path) != place(other) {
			rivals = append(rivals, other)
		}
	}
	return rivals
}
