package lint

import (
	"encoding/json"
	"strings"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// wrapsOutageFilters tells whether f is the generated composite filter that has the outage filters.
func wrapsOutageFilters(f *hcmv3.HttpFilter) bool {
	return strings.Contains(typeOf(f), envoyconf.OutageAction)
}

// unwrapOutageFilters lists the outage filters of a generated composite filter behind it, so that the checks read both
// forms alike. They get its name, because a route can switch them off only together.
func unwrapOutageFilters(filters []*hcmv3.HttpFilter) (all []*hcmv3.HttpFilter) {
	for _, f := range filters {
		if !wrapsOutageFilters(f) {
			all = append(all, f)
			continue
		}
		// Types that are not linked in have become Structs, so neither step fails.
		var composite any
		text, _ := protojson.Marshal(f)
		_ = json.Unmarshal(text, &composite)
		for _, fields := range append([]any{composite}, cutFilterChain(composite)...) {
			if one := new(hcmv3.HttpFilter); envoyDialect.decode(fields, one) == nil { // Any other is reported as missing.
				one.Name, one.Disabled = f.GetName(), f.GetDisabled()
				all = append(all, one)
			}
		}
	}
	return all
}

// wrappedSettings finds settings of a route for a fallback limiter that is inside a composite filter.
func (l *linter) wrappedSettings(r *route) {
	for _, f := range r.filters {
		stage, isWrapper := strings.CutSuffix(f.GetName(), ".fail_closed")
		config, isDisabled := r.own(stage + ".fail_open")
		if isWrapper && (config != nil || isDisabled) && wrapsOutageFilters(f.HttpFilter) {
			l.warn("filter-name/composite", r.name, "Envoy ignores its typed_per_filter_config for "+stage+
				".fail_open, because that filter is inside "+f.GetName())
		}
	}
}

// compositeMatcher finds a composite filter that no longer tests for the mark of its stage. Envoy may then skip the
// outage filters inside it.
func (l *linter) compositeMatcher(of *listener, s stage) {
	for _, f := range s.behind {
		if l.matchers[f] {
			continue
		}
		l.matchers[f] = true
		if !wrapsOutageFilters(f.HttpFilter) {
			continue
		}
		text := protojson.MarshalOptions{UseProtoNames: true}.Format(f.HttpFilter)
		has := func(word string) bool { return strings.Contains(text, `"`+word+`"`) }
		isNegated := has("not_matcher") || has("notMatcher")
		testsMetadata := isNegated && has(s.name.MarkKey()) && has(match.Decided)
		testsNote := !isNegated && has(envoyconf.UndecidedPattern(s.name))
		if !testsMetadata && !testsNote {
			l.fail("generated", of.name, "the matcher of "+f.GetName()+" does not test whether the service has decided, "+
				"so requests can pass without a limit in an outage")
		}
	}
}

// cutFilterChain removes the chain from the configuration of a composite filter, and returns its filters.
func cutFilterChain(v any) (filters []any) {
	for _, element := range listOf(v) {
		fields, _ := element.(map[string]any)
		for name, value := range fields {
			if chain, _ := value.(map[string]any); name == "filter_chain" || name == "filterChain" {
				delete(fields, name)
				return append(listOf(chain["typed_config"]), listOf(chain["typedConfig"])...)
			}
			filters = append(filters, cutFilterChain(value)...)
		}
	}
	return filters
}
