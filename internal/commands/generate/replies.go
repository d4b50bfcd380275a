package generate

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// mappers returns the local reply mappers. No reply matches more than one.
func (c *chain) mappers() []string { return append(c.statusMappers(), c.unavailableMapper()) }

// statusMappers returns the mappers that give a denial the status which its policy has chosen.
func (g *Generator) statusMappers() (all []string) {
	statuses := denial.Statuses
	demandsLength := func(p *policy.Policy) bool { return p.Denial.Status == http.StatusLengthRequired }
	if slices.ContainsFunc(g.included.Policies(), demandsLength) {
		statuses = append(slices.Clip(statuses), http.StatusLengthRequired)
	}
	for _, status := range statuses {
		isChosen := fmt.Sprintf("metadata_filter: {match_if_key_not_found: false, matcher: "+
			`{filter: %s, path: [{key: %s}], value: {string_match: {exact: "%d"}}}}`, answers, denial.MetadataStatus, status)
		all = append(all, mapper(isChosen, "true", status))
	}
	return all
}

// unavailableMapper returns the mapper that makes the JSON 503.
func (c *chain) unavailableMapper() string {
	mayBeOurs := "status_code_filter: {comparison: {value: {default_value: 403, runtime_key: " + Name + ".rbac_status}}}"
	cause := "response.code_details.startsWith('rbac_access_denied_matched_policy[" + Name + "')"
	if slices.ContainsFunc(c.stages(), (*stage).deniesOnError) {
		mayBeOurs = "or_filter:\n  filters:" + indent(list([]string{mayBeOurs, "response_flag_filter: {flags: [RLSE]}"}))
		// The error of another ratelimit filter has the same details, and by default the status 500.
		cause += " || response.code_details == 'rate_limiter_error' && response.code == 503"
	}
	return mapper(mayBeOurs, cause, http.StatusServiceUnavailable) +
		"\nbody_format_override: {json_format: {detail: rate limiter unavailable}}"
}

// mapper returns the mapper for the replies that pass a cheap test and a CEL expression. Envoy tries each mapper on
// every reply that it makes itself, so a flood of denials must not reach the expression. Even a mapper that needs none
// has one, because only that filter has a name, by which --into and --remove know the mapper.
func mapper(cheapTest, cel string, status int) string {
	return fmt.Sprintf(`filter:
  and_filter:
    filters:
    - %s
    - extension_filter:
        name: %s
        typed_config: {"@type": %saccess_loggers.filters.cel.v3.ExpressionFilter, expression: %s}
status_code: %d`, indentBy(3, cheapTest), Name, extensions, quote(cel), status)
}
