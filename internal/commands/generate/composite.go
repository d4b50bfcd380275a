package generate

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

const networkInputs = extensions + "matching.common_inputs.network.v3."

// unlessDecided puts the outage filters into one composite filter, if Envoy is new enough. Envoy then creates them only
// for a request that the service has not decided. They still test that themselves, so both forms act alike.
//
// Envoy skips the rest of such a chain after a filter has paused, so no filter in it may make a call or wait. The
// composite filter has the name of the first rbac filter, so that whatever disables or removes that one by its name,
// such as a route or an older EnvoyFilter, still does.
func (s *stage) unlessDecided(outage []string) []string {
	if s.cfg.Envoy < compositeEnvoy || s.isIstio && s.cfg.Envoy < compositeIstio || len(outage) == 1 {
		return outage
	}
	if s.keepsOutageFiltersApart {
		s.note("a route names a generated outage filter in typed_per_filter_config, so its listener gets those filters " +
			"one by one, which costs Envoy more")
		return outage
	}
	var filters []string
	predicate := s.isUndecidedByMetadata()
	if s.isIstio {
		filters, predicate = s.isUndecidedByNote()
	}
	return append(filters, fmt.Sprintf(`name: %s%s.fail_closed # Runs these filters only if the service has not decided.
typed_config:
  "@type": %[3]scommon.matching.v3.ExtensionWithMatcher
  extension_config: {name: composite, typed_config: {"@type": %[3]sfilters.http.composite.v3.Composite}}
  xds_matcher:
    matcher_list:
      matchers:
      - predicate:
          %[4]s
        on_match:
          action:
            name: %[5]s
            typed_config:
              "@type": %[3]sfilters.http.composite.v3.ExecuteFilterAction
              filter_chain:
                typed_config:%[6]s`,
		Name, s.suffix(), extensions, indentBy(5, predicate), envoyconf.OutageAction, indentBy(8, list(outage))))
}

// namesOutageFilter tells whether a route has settings for one, which Envoy would not find inside a composite filter.
func (m *manager) namesOutageFilter() bool {
	isOutageFilter := func(key *yaml.Node) bool { return isOurs(key.Value) && strings.Contains(key.Value, ".fail_") }
	return slices.ContainsFunc(findAll(m.config, "typed_per_filter_config"), func(byName *yaml.Node) bool {
		return slices.ContainsFunc(byName.Content, isOutageFilter)
	})
}

// isUndecidedByMetadata returns the predicate for a request that needs the outage filters.
func (s *stage) isUndecidedByMetadata() string {
	begins := func(namespace, key, text string) string {
		return fmt.Sprintf(`single_predicate:
  input: {name: metadata, typed_config: {"@type": %sDynamicMetadataInput, filter: %s, path: [{key: %s}]}}
  custom_match:
    name: text
    typed_config: {"@type": %smatching.input_matchers.metadata.v3.Metadata, value: {string_match: {prefix: %s}}}`,
			networkInputs, namespace, key, extensions, text)
	}
	tests := []string{"not_matcher:\n  " + indent(begins(answers, s.name.MarkKey(), match.Decided))}
	if !s.selected().isAlways() {
		tests = append(tests, begins(envoyconf.ShadowResults, s.selectedPrefix()+envoyconf.ShadowPolicyKey, string(s.name)))
	}
	// Envoy also runs the matcher on the reply of an earlier filter, such as a denial. It has no request headers then.
	tests = append(tests, `single_predicate: # The request has come this far.
  input:
    name: method
    typed_config: {"@type": type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput, `+
		`header_name: ":method"}
  value_match: {safe_regex: {google_re2: {}, regex: .+}}`)
	return "and_matcher:\n  predicate:" + indent(list(tests))
}

// isUndecidedByNote returns the same predicate for a note, and the filter that writes it.
func (s *stage) isUndecidedByNote() (filters []string, predicate string) {
	state, selected := note(envoyconf.OutageNote(s.name)), string(s.name)
	if !s.selected().isAlways() {
		key := s.selectedPrefix() + envoyconf.ShadowPolicyKey
		selected = "%DYNAMIC_METADATA(" + envoyconf.ShadowResults + ":" + key + ")%"
	}
	entry := state.write(selected + ":%DYNAMIC_METADATA(" + answers + ":" + s.name.MarkKey() + ")%")
	return []string{noting(s.suffix()+".mark", "Notes whether the service has decided.", []string{entry})},
		fmt.Sprintf(`single_predicate:
  input: {name: mark, typed_config: {"@type": %sFilterStateInput, key: %s}}
  value_match: {safe_regex: {google_re2: {}, regex: %q}}`,
			networkInputs, state.name, envoyconf.UndecidedPattern(s.name))
}
