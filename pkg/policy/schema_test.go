package policy_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// beyondSchema matches the errors that depend on another field or file, a quoted number or the time zones.
var beyondSchema = regexp.MustCompile(`no descriptor of this domain|no policy of this domain|quota_by|has no limit|` +
	`unknown key in when|contradicts|allows at most|above max_cost|belong together|would charge|needs a fixed_window|` +
	`shared needs a wildcard|needs a source|IANA|starts is "[a-zA-Z]+":|capacity_micro is 1,|need the policies|` +
	`has no effect with|path_param needs|estimate needs|times scales|reset_status clears|is in both|but the list has|` +
	`directory of this team|neither a cost|want at most 1h|is empty: give it one|at most 20s|less than one token|` +
	`no key of per|needs the numbers of|the cost's own|included is "[\w.-]+", want namespace:key`)

var wantOneOf = regexp.MustCompile(`(?m)(?:zzzzzz|unknown key in an override).*want one of ([a-z0-9_, ]+?)(?: or (\d+) more)?$`)

// schemaCheck changes one value of a valid file at a time, and compares the results of the schema and the parser.
type schemaCheck struct {
	*testing.T
	schema *jsonschema.Schema
	file   map[string]any
	used   map[*jsonschema.Schema]bool // by property
}

func TestSchema_AgreesWithTheParser(t *testing.T) {
	schema, err := jsonschema.NewCompiler().Compile("../../docs/policy.schema.json")
	must(t, err)
	content, err := os.ReadFile("testdata/every-key.yaml")
	must(t, err)
	var files []map[string]any
	must(t, yaml.Unmarshal(content, &files))
	t.Chdir(t.TempDir())
	must(t, os.Mkdir("search", 0o700))
	used := map[*jsonschema.Schema]bool{}
	for _, file := range files {
		if file["domain"] == nil {
			file["endpoint_id"] = "a"
			file = map[string]any{"domain": "d", "policies": []any{file}}
		}
		c := schemaCheck{t, schema, file, used}
		must(t, c.compare(true))
		c.walk(file, schema)
	}
	for property, ok := range used {
		if !ok {
			t.Errorf("testdata/every-key.yaml lacks %s", property.Location)
		}
	}
}

// compare returns the error of the parser. If it is not exact, the schema may accept what the parser rejects.
func (c schemaCheck) compare(exact bool) error {
	content, err := json.Marshal(c.file)
	must(c.T, err)
	_, err = policy.Parse("f.yaml", content)
	invalid := c.schema.Validate(c.file)
	if err == nil && invalid != nil || exact && err != nil && invalid == nil && !beyondSchema.MatchString(err.Error()) {
		c.Errorf("%.600s\nparser: %v\nschema: %v", content, err, invalid)
	}
	return err
}

// alternatives returns s and the schemas that it refers to for the same value.
func alternatives(s *jsonschema.Schema) []*jsonschema.Schema {
	if s.Ref != nil {
		return alternatives(s.Ref)
	}
	all := []*jsonschema.Schema{s}
	for _, other := range s.AnyOf {
		all = append(all, alternatives(other)...)
	}
	return all
}

func (c schemaCheck) walk(value any, schema *jsonschema.Schema) {
	for _, s := range alternatives(schema) {
		switch v := value.(type) {
		case []any:
			for i, item := range v {
				if items, ok := s.Items.(*jsonschema.Schema); ok {
					c.vary(item, items, func(x any) { v[i] = x })
				}
			}
		case map[string]any:
			if s.Properties != nil {
				c.keys(v, s)
			} else if values, ok := s.AdditionalProperties.(*jsonschema.Schema); ok {
				for key, item := range maps.Clone(v) {
					c.vary(item, values, func(x any) { v[key] = x })
				}
			}
		}
	}
}

// keys compares the known and the required keys of a mapping.
func (c schemaCheck) keys(m map[string]any, s *jsonschema.Schema) {
	m["zzzzzz"] = 1
	list := wantOneOf.FindStringSubmatch(fmt.Sprint(c.compare(true)))
	delete(m, "zzzzzz")
	if list == nil {
		c.Fatalf("the parser lists no keys for %s", s.Location)
	}
	known := strings.Split(list[1], ", ")
	more, _ := strconv.Atoi(list[2])
	if len(known)+more > len(s.Properties) || slices.ContainsFunc(known, func(k string) bool { return s.Properties[k] == nil }) {
		c.Errorf("%s lacks a key: %s", s.Location, list[0])
	}
	for key, property := range s.Properties {
		value, found := m[key]
		if c.used[property] = c.used[property] || found; found {
			delete(m, key)
			_ = c.compare(true)
			c.vary(value, property, func(x any) { m[key] = x })
		}
	}
}

// vary tries other types, the bounds of the schema, and the keywords of both sides in place of a value.
func (c schemaCheck) vary(value any, schema *jsonschema.Schema, set func(any)) {
	probes := []any{nil, true, 1, 1.5, "", "1", "True", "a b", []any{}, map[string]any{}, "1h30m", "1M", "1month", "5 per Minute"}
	for _, s := range alternatives(schema) {
		if s.Minimum != nil {
			low, high := s.Minimum.Num().Int64(), s.Maximum.Num().Int64()
			probes = append(probes, low-1, low, high, high+1)
		}
		if s.MaxLength != nil {
			probes = append(probes, strings.Repeat("x", *s.MaxLength), strings.Repeat("x", *s.MaxLength+1))
		}
		if s.Enum != nil {
			probes = append(probes, s.Enum.Values...)
			set("zzzzzz")
			if list := wantOneOf.FindStringSubmatch(fmt.Sprint(c.compare(true))); list != nil {
				for word := range strings.SplitSeq(list[1], ", ") {
					probes = append(probes, strings.ToUpper(word))
				}
			}
		}
	}
	for _, probe := range probes {
		set(probe)
		// Whether an override takes a rate or a number depends on its policy.
		_ = c.compare(!strings.HasSuffix(schema.Location, "/override/properties/limits/additionalProperties"))
	}
	set(value)
	c.walk(value, schema)
}
