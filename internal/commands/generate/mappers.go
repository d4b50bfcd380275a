package generate

import (
	"cmp"
	"net/http"
	"regexp"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// Envoy applies only the first local reply mapper that matches, and the outage filter's reply is a 403 until ours has
// changed it. So ours go first: those for the statuses of policies, a variant of each mapper of the user's that would
// match the 503 of failure_mode_deny, with the flag RLSE, and then the plain one for the 503.

// intoMappers puts the generated mappers ahead of those of the user.
func (c *chain) intoMappers(m *manager) error {
	replies, err := ensureMapping(m.config, "local_reply_config")
	if err != nil {
		return err
	}
	mappers, plain := ensureList(replies, "mappers"), parseGenerated(c.unavailableMapper())
	set(findAll(plain, "extension_filter")[0], "name", parseGenerated(manifestPrefix+manifestID(c.manifest().String())))
	if get(replies, "body_format") != nil {
		unset(plain, "body_format_override")
		set(plain, "body", plainBody())
	}
	var generated []*yaml.Node
	for _, text := range c.statusMappers() {
		generated = append(generated, parseGenerated(text))
	}
	for _, own := range mappers.Content {
		variant := envoyconf.Clone(own)
		envoyconf.Walk(variant, func(n *yaml.Node) { n.Anchor = "" })
		rest, canMatch := forUnavailable(get(variant, "filter"))
		if !canMatch {
			continue
		}
		generated = append(generated, completed(variant, plain, rest))
		if alwaysMatches := rest == nil; alwaysMatches {
			mappers.Content = slices.Concat(generated, mappers.Content)
			return nil
		}
	}
	mappers.Content = slices.Concat(generated, []*yaml.Node{plain}, mappers.Content)
	return nil
}

// plainBody takes the place of "RBAC: access denied" in a format of the user's.
func plainBody() *yaml.Node { return parseGenerated("{inline_string: rate limiter unavailable}") }

// completed restricts a user's mapper to our replies that meet rest, and gives it the fields of ours that it lacks.
func completed(mapper, ours, rest *yaml.Node) *yaml.Node {
	filters := []*yaml.Node{envoyconf.Clone(get(ours, "filter"))}
	if rest != nil {
		filters = append(filters, rest)
	}
	set(mapper, "filter", combined("and_filter", filters))
	set(mapper, "status_code", cmp.Or(get(mapper, "status_code"), envoyconf.Clone(get(ours, "status_code"))))
	switch format := get(ours, "body_format_override"); {
	case get(mapper, "body") != nil:
	case get(mapper, "body_format_override") != nil || format == nil:
		set(mapper, "body", plainBody())
	default:
		set(mapper, "body_format_override", envoyconf.Clone(format))
	}
	return mapper
}

func isOurMapper(mapper *yaml.Node) bool {
	return slices.ContainsFunc(findAll(get(mapper, "filter"), "extension_filter"), hasOurName)
}

// combined returns an and_filter or or_filter, or the filter itself if there is only one.
func combined(operator string, filters []*yaml.Node) *yaml.Node {
	if len(filters) == 1 {
		return filters[0]
	}
	n := parseGenerated(operator + ":\n  filters:")
	ensureList(get(n, operator), "filters").Content = filters
	return n
}

// forUnavailable evaluates the tests of a filter for status and flags as if the reply were the 503. It returns what is
// left to test for each request, which is nil if the filter always matches.
func forUnavailable(filter *yaml.Node) (rest *yaml.Node, canMatch bool) {
	if and := get(filter, "and_filter"); and != nil {
		return allForUnavailable(envoyconf.Items(get(and, "filters")))
	}
	if or := get(filter, "or_filter"); or != nil {
		return anyForUnavailable(envoyconf.Items(get(or, "filters")))
	}
	if comparison := get(filter, "status_code_filter", "comparison"); comparison != nil {
		return nil, envoyconf.AcceptsStatus(comparison, http.StatusServiceUnavailable)
	}
	if flags := get(filter, "response_flag_filter"); flags != nil {
		listed := envoyconf.Items(get(flags, "flags"))
		return nil, len(listed) == 0 || envoyconf.HasValue(listed, "RLSE")
	}
	if statuses := get(filter, "grpc_status_filter"); statuses != nil {
		listed := envoyconf.Items(get(statuses, "statuses"))
		return nil, envoyconf.HasValue(listed, "UNAVAILABLE", "14") != isTrue(statuses, "exclude")
	}
	if expression := get(configOf(get(filter, "extension_filter"), "ExpressionFilter"), "expression"); expression != nil {
		expression.Value = celForUnavailable(expression.Value)
	}
	return filter, filter != nil
}

func allForUnavailable(filters []*yaml.Node) (rest *yaml.Node, canMatch bool) {
	var open []*yaml.Node
	for _, f := range filters {
		if rest, canMatch := forUnavailable(f); !canMatch {
			return nil, false
		} else if rest != nil {
			open = append(open, rest)
		}
	}
	if open == nil {
		return nil, true
	}
	return combined("and_filter", open), true
}

func anyForUnavailable(filters []*yaml.Node) (rest *yaml.Node, canMatch bool) {
	var open []*yaml.Node
	for _, f := range filters {
		if rest, canMatch := forUnavailable(f); rest != nil {
			open = append(open, rest)
		} else if canMatch {
			return nil, true
		}
	}
	if open == nil {
		return nil, false
	}
	return combined("or_filter", open), true
}

// celReplyFields matches a field of the response, a test for its presence, or a string, in which nothing is replaced.
var celReplyFields = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|(\bhas\(\s*)?\bresponse\.(\w+)`)

func celForUnavailable(expression string) string {
	const rateLimitServiceError = 1 << 13 // RLSE
	values := map[string]string{
		"code": "503", "code_details": "'rate_limiter_error'", "grpc_status": "14",
		"flags": strconv.Itoa(rateLimitServiceError),
	}
	return celReplyFields.ReplaceAllStringFunc(expression, func(text string) string {
		parts := celReplyFields.FindStringSubmatch(text)
		value, isKnown := values[parts[2]]
		if isTestOfPresence := parts[1] != ""; isTestOfPresence || !isKnown {
			return text
		}
		return value
	})
}
