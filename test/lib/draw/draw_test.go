package draw_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/draw"
)

// neverDrawn has the fields that no case has, with the reason. It covers the fields within them.
var neverDrawn = map[string]string{
	"policy.descriptor":                      "cases are HTTP requests, which reach only policies with match",
	"deny":                                   "generated filters get the same answers with either value",
	"shard_by":                               "it places buckets in a Redis Cluster, and decides nothing",
	"override_count":                         "it only checks that a file is whole",
	"override_limit.limit":                   "drawn in its short form, a number",
	"override_limit.start_day":               "a gap: overrides keep the calendar of their policy",
	"override_limit.time_zone":               "a gap: overrides keep the calendar of their policy",
	"fixed_window.window_size_micro":         "another spelling of window",
	"sliding_window.window_size_micro":       "another spelling of window",
	"token_bucket.capacity_micro":            "another spelling of burst",
	"token_bucket.refill_rate_micro_per_sec": "another spelling of rate",
	"policy.fallback_rate_per_process_micro": "another spelling of fallback_rate_per_process",
}

func TestNew_DrawsEveryField(t *testing.T) {
	t.Parallel()
	schema, err := jsonschema.NewCompiler().Compile("../../../docs/policy.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	missing := map[string]bool{}
	addFields(schema, missing)
	for name := range neverDrawn {
		if !missing[name] {
			t.Errorf("the schema has no %s: remove it from neverDrawn", name)
		}
		delete(missing, name)
	}
	seeds := []uint64{84, 46, 30, 22, 20} // These draw the rarest fields. Trying them first only saves time.
	for seed := range uint64(300) {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		if len(missing) == 0 {
			return
		}
		var file any
		if err := yaml.Unmarshal([]byte(draw.New(t, seed).String()), &file); err != nil {
			t.Fatal(err)
		}
		visitFields(schema, file, func(name string) {
			if neverDrawn[name] != "" {
				t.Fatalf("seed %d draws %s: remove it from neverDrawn", seed, name)
			}
			delete(missing, name)
		})
	}
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		t.Errorf("no seed draws %s: draw it, or say in neverDrawn why not", name)
	}
}

// nameOf returns the place of a field in the schema, as in policy.cost.
func nameOf(field *jsonschema.Schema) string {
	_, pointer, _ := strings.Cut(field.Location, "#/")
	return strings.NewReplacer("definitions/", "", "$defs/", "", "properties/", "", "/", ".").Replace(pointer)
}

// forms returns s and the schemas that it refers to for the same value.
func forms(s *jsonschema.Schema) []*jsonschema.Schema {
	if s.Ref != nil {
		return forms(s.Ref)
	}
	all := []*jsonschema.Schema{s}
	for _, other := range s.AnyOf {
		all = append(all, forms(other)...)
	}
	return all
}

// addFields adds the names of the fields that a schema allows at any depth.
func addFields(schema *jsonschema.Schema, names map[string]bool) {
	for _, s := range forms(schema) {
		for _, field := range s.Properties {
			if names[nameOf(field)] = true; neverDrawn[nameOf(field)] == "" {
				addFields(field, names)
			}
		}
		for _, inner := range []any{s.Items, s.AdditionalProperties} {
			if inner, ok := inner.(*jsonschema.Schema); ok {
				addFields(inner, names)
			}
		}
	}
}

// visitFields visits the names of the fields that a value has at any depth.
func visitFields(schema *jsonschema.Schema, value any, visit func(name string)) {
	list, _ := value.([]any)
	mapping, _ := value.(map[string]any)
	for _, s := range forms(schema) {
		if items, ok := s.Items.(*jsonschema.Schema); ok {
			for _, item := range list {
				visitFields(items, item, visit)
			}
		}
		for key, item := range mapping {
			if field := s.Properties[key]; field != nil {
				visit(nameOf(field))
				visitFields(field, item, visit)
			} else if values, ok := s.AdditionalProperties.(*jsonschema.Schema); ok {
				visitFields(values, item, visit)
			}
		}
	}
}
