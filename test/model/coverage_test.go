package model

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// eachMapping calls visit for each mapping of fields in a YAML value, with the name of the field that holds it.
func eachMapping(name string, value any, visit func(name string, mapping map[string]any)) {
	switch v := value.(type) {
	case []any:
		for _, element := range v {
			eachMapping(name, element, visit)
		}
	case map[string]any:
		if slices.Contains([]string{"metadata", "when", "add_headers", "included", "response_header", "response_metadata"}, name) { // The author chooses their keys, as in per and in conditions.
			return
		}
		if name == "per" || name == "headers" || name == "query" || name == "claims" {
			for _, inner := range v {
				eachMapping("in "+name, inner, visit)
			}
			return
		}
		visit(name, v)
		for field, inner := range v {
			if byName, ok := inner.(map[string]any); ok && name == "overrides" && field == "limits" {
				field, inner = "numbers", slices.Collect(maps.Values(byName))
			}
			eachMapping(field, inner, visit)
		}
	}
}

// generateUntil calls note with generated files, decoded, until nothing is missing. It looks at several times as many
// histories as that takes, so that no seed is luckier than another.
func generateUntil(t *testing.T, note func(file map[string]any), missing func() []string) {
	const batch, most = 200, 6000
	for n := uint64(1); n <= most; n++ {
		for _, s := range filter(generate(*firstSeed+n-1), func(s step) bool { return s.load != nil }) {
			var decoded map[string]any
			if err := yaml.Unmarshal([]byte(s.load.yaml()), &decoded); err != nil {
				t.Fatal(err)
			}
			note(decoded)
		}
		if n%batch == 0 && len(missing()) == 0 {
			t.Logf("nothing is missing after %d histories", n)
			return
		}
	}
	t.Errorf("add these to the model and to the generator:\n%s", strings.Join(slices.Compact(slices.Sorted(slices.Values(missing()))), "\n"))
}

// The parser lists the fields that it knows when it meets an unknown one.
func TestGenerator_WritesEveryFieldThatTheParserKnows(t *testing.T) {
	list := regexp.MustCompile(`(?m)unknown key .* want one of ([a-z0-9_, ]+?)(?: or (\d+) more)?$`)
	written, known := map[string]map[string]bool{}, map[string]string{}
	note := func(f map[string]any) {
		eachMapping("file", f, func(name string, mapping map[string]any) {
			if written[name] == nil {
				written[name] = map[string]bool{}
			}
			for field := range mapping {
				if !written[name][field] {
					written[name][field] = true
					mapping["zzzzzz"] = 1
					_, err := parse(string(must(yaml.Marshal(f))) + "...\n") // override_count needs the end marker.
					known[fmt.Sprint(err)] = name
					delete(mapping, "zzzzzz")
				}
			}
		})
	}
	generateUntil(t, note, func() (missing []string) {
		for message, name := range known {
			found := list.FindStringSubmatch(strings.TrimSpace(message))
			if found == nil {
				t.Fatalf("no list of fields in %q", message)
			}
			fields := strings.Split(found[1], ", ")
			for _, field := range filter(fields, func(field string) bool { return !written[name][field] }) {
				missing = append(missing, name+": "+field)
			}
			if more, _ := strconv.Atoi(found[2]); len(fields)+more > len(written[name]) {
				missing = append(missing, fmt.Sprintf("%s: %d fields", name, len(fields)+more-len(written[name])))
			}
		}
		return missing
	})
}

// isKeyOption leaves out the sources that differ only in where Envoy finds the value.
func isKeyOption(field string) bool {
	return slices.Contains([]string{"if_missing", "shared", fromPath, fromAddress}, field)
}

// features returns what a decoded policy uses. Fields inside match, per, cost and response have that name before them.
func features(policy map[string]any) (has []string) {
	eachMapping("policies", policy, func(name string, mapping map[string]any) {
		for field, value := range mapping {
			switch {
			case slices.Contains([]string{"always", "charge", "fail_mode", "counts", "before_auth"}, field):
				has = append(has, fmt.Sprint(field, "=", value))
			case name == "policies" || name == "descriptor" || field == "name":
				has = append(has, field)
			case name == "match" || name == "cost" || name == "response" || name == "in per" && isKeyOption(field):
				has = append(has, strings.TrimPrefix(name, "in ")+"."+field)
			}
		}
	})
	if _, isList := policy["match"].([]any); isList {
		has = append(has, "match.list")
	}
	if _, isNumber := policy["cost"].(int); isNumber {
		has = append(has, "cost.number")
	}
	return has
}

func TestGenerator_WritesEveryValidPairOfFields(t *testing.T) {
	// No field on the left can be in one policy with another field on the right.
	const (
		kinds     = "token_bucket sliding_window fixed_window limits always=admit always=deny"
		charges   = "charge=if_admitted charge=always charge=after_response charge=where_denied"
		fallbacks = "fallback_rate_per_process fallback_rate_per_process_micro"
		reports   = "cost.response_header cost.response_metadata cost.response_status"
		costs     = "cost.number cost.header " + reports
		reported  = reports + " cost.times cost.estimate cost.reset_status cost.prices cost.included cost.final"
		known     = "cost.number cost.header cost.refund_header match.cost"
		routed    = "match except per cost before_auth=true before_auth=false match.* per.* cost.*"
	)
	invalid := [][2]string{
		{kinds, kinds},
		{charges, charges},
		{"descriptor key value shared", routed},
		{fallbacks, fallbacks},
		{"fail_mode=fail_closed", "fail_mode=fail_open " + fallbacks},
		{"before_auth=true", "before_auth=false match.claims match.metadata"},
		{costs, costs},
		{"cost.number", "cost.refund_header"},
		{"cost.response_status", "cost.times"},
		{"cost.response_status cost.reset_status", "cost.prices cost.included cost.final"},
		{"cost.included", "cost.times"},
		{"cost.final", "cost.response_header"},
		{"cost.reset_status", "cost.times cost.response_header cost.response_metadata"},
		{"charge=after_response " + reported, "min_cost " + known},
		{reported, strings.Replace(charges, "charge=after_response", "", 1)},
		{"running", "cost.refund_header"},
		{"block_for", "quota quota_by"},
		{"max_delay", "descriptor key value shared sliding_window fixed_window always=* running quota quota_by before_auth=true " +
			"counts=requests charge=always charge=after_response charge=where_denied cost.refund_header " + reported},
		{"always=admit", "response response.*"},
		{"always=admit always=deny", "running fail_mode=fail_open fail_mode=fail_closed cost cost.* match.cost block_for min_cost max_cost " + charges + " " + fallbacks},
		{"name counts=cost counts=requests", strings.Replace(kinds, "limits", "", 1)},
	}
	names := func(list, feature string) bool {
		return some(strings.Fields(list), func(pattern string) bool { return fitsWildcard(pattern, feature) })
	}
	seen, all := map[[2]string]bool{}, map[string]bool{}
	note := func(f map[string]any) {
		for _, p := range f["policies"].([]any) {
			has := features(p.(map[string]any))
			for _, a := range has {
				for _, b := range has {
					seen[[2]string{a, b}], all[a] = true, true
				}
			}
		}
	}
	generateUntil(t, note, func() (missing []string) {
		for a := range all {
			for b := range all {
				isInvalid := func(pair [2]string) bool {
					return names(pair[0], a) && names(pair[1], b) || names(pair[0], b) && names(pair[1], a)
				}
				if a < b && !seen[[2]string{a, b}] && !slices.ContainsFunc(invalid, isInvalid) {
					missing = append(missing, a+" with "+b)
				}
			}
		}
		return missing
	})
}
