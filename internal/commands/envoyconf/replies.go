package envoyconf

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The words in which both commands report a second retry-after.
const (
	RetryAfterProblem = "can add a second retry-after to a denial, which some clients reject"
	RetryAfterRemedy  = "remove that header, because the service sends it. In a mapper or a filter, " +
		"append_action: ADD_IF_ABSENT works too"
	HeadersOfRoutes = "response_headers_to_add in the routes"
)

// SecondRetryAfters names the parts of an HttpConnectionManager that append retry-after to a denial of the service.
func SecondRetryAfters(manager *yaml.Node) (sources []string) {
	if slices.ContainsFunc(Items(Get(manager, "local_reply_config", "mappers")), mapperAppendsRetryAfter) {
		sources = append(sources, "a mapper in local_reply_config")
	}
	for _, f := range Items(Get(manager, "http_filters")) {
		if FilterAppendsRetryAfter(f) {
			sources = append(sources, "the filter "+GetText(f, "name"))
		}
	}
	table := Get(manager, "route_config")
	levels := []*yaml.Node{table}
	for _, host := range Items(Get(table, "virtual_hosts")) {
		levels = append(levels, host)
		for _, route := range Items(Get(host, "routes")) {
			if Get(route, "route") != nil { // Envoy does not limit a direct response, such as a maintenance page.
				levels = append(levels, route)
				levels = append(levels, Items(Get(route, "route", "weighted_clusters", "clusters"))...)
			}
		}
	}
	if slices.ContainsFunc(levels, listsRetryAfter) {
		sources = append(sources, HeadersOfRoutes)
	}
	return sources
}

// FilterAppendsRetryAfter is for an element of http_filters.
func FilterAppendsRetryAfter(element *yaml.Node) bool {
	typeURL, config := Unpack(Get(element, "typed_config"))
	if strings.HasSuffix(typeURL, ".http.ratelimit.v3.RateLimit") {
		return slices.ContainsFunc(Items(Get(config, "response_headers_to_add")), appendsRetryAfter)
	}
	return slices.ContainsFunc(FindAll(config, "response_mutations"), func(mutation *yaml.Node) bool {
		return appendsRetryAfter(Get(mutation, "append"))
	})
}

// listsRetryAfter ignores append_action, because Envoy adds the headers of a route before those of the service.
func listsRetryAfter(level *yaml.Node) bool {
	return slices.ContainsFunc(Items(Get(level, "response_headers_to_add")), isRetryAfter)
}

func isRetryAfter(option *yaml.Node) bool {
	return strings.EqualFold(GetText(option, "header", "key"), "retry-after")
}

func mapperAppendsRetryAfter(mapper *yaml.Node) bool {
	appends := slices.ContainsFunc(Items(Get(mapper, "headers_to_add")), appendsRetryAfter)
	return appends && mayMatchDenial(Get(mapper, "filter"))
}

// appendsRetryAfter is for a HeaderValueOption, which appends by default.
func appendsRetryAfter(option *yaml.Node) bool {
	if !isRetryAfter(option) {
		return false
	}
	if Get(option, "append") != nil {
		return IsTrue(option, "append")
	}
	action := strings.ToUpper(GetText(option, "append_action"))
	return action == "" || action == "0" || action == "APPEND_IF_EXISTS_OR_ADD"
}

var denialInCEL = regexp.MustCompile(`\b429\b|rate_limited`)

// mayMatchDenial tells whether the filter of a mapper can match a 429 with the flag RL. A CEL expression that tests
// the status must name it.
func mayMatchDenial(filter *yaml.Node) bool {
	if and := Get(filter, "and_filter"); and != nil {
		return !slices.ContainsFunc(Items(Get(and, "filters")), func(f *yaml.Node) bool { return !mayMatchDenial(f) })
	}
	if or := Get(filter, "or_filter"); or != nil {
		return slices.ContainsFunc(Items(Get(or, "filters")), mayMatchDenial)
	}
	if comparison := Get(filter, "status_code_filter", "comparison"); comparison != nil {
		return AcceptsStatus(comparison, http.StatusTooManyRequests)
	}
	if flags := Items(Get(filter, "response_flag_filter", "flags")); flags != nil {
		return HasValue(flags, "RL")
	}
	for _, expression := range FindAll(filter, "expression") {
		if strings.Contains(expression.Value, "response.code") {
			return denialInCEL.MatchString(expression.Value)
		}
	}
	return true
}

// HasValue tells whether a list of enum values has one of these, which are in upper case.
func HasValue(nodes []*yaml.Node, values ...string) bool {
	return slices.ContainsFunc(nodes, func(n *yaml.Node) bool { return slices.Contains(values, strings.ToUpper(n.Value)) })
}

// AcceptsStatus evaluates a ComparisonFilter with its default value. An operator is a name or its number.
func AcceptsStatus(comparison *yaml.Node, status float64) bool {
	value, _ := strconv.ParseFloat(GetText(comparison, "value", "default_value"), 64)
	switch strings.ToUpper(GetText(comparison, "op")) {
	case "GE", "1":
		return status >= value
	case "LE", "2":
		return status <= value
	case "NE", "3":
		return status != value
	default:
		return status == value
	}
}
