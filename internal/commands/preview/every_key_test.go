package preview

import (
	"encoding/json"
	"maps"
	"os"
	"reflect"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// notShown has the fields of every-key.yaml that have no words in some place, with the reason.
var notShown = map[string]string{
	"cost in text":        "the file has cost: 1, which is what a request costs anyway",
	"cost in the preview": "the same",
	"max_cost in text":    "the file has max_cost: 1, for requests that all cost 1",
	"quota_by in text":    "a gap: the text says only that the policy is a quota",
}

// It cannot judge a field that the file gives its default, or without which its policy is invalid.
func TestEveryField_IsPutIntoWords(t *testing.T) {
	t.Parallel()
	content, err := os.ReadFile("../../../pkg/policy/testdata/every-key.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var entries []map[string]any
	if err := yaml.Unmarshal(content, &entries); err != nil {
		t.Fatal(err)
	}
	for _, fields := range entries {
		if fields["domain"] != nil { // That is a whole file.
			continue
		}
		fields["endpoint_id"] = "a"
		whole, err := parsePolicy(fields)
		if err != nil {
			t.Fatal(err)
		}
		withoutEachField(fields, "", func(name string) {
			rest, err := parsePolicy(fields)
			p := pair{old: whole, next: rest}
			if err != nil || p.unexplained(nil) == nil {
				return
			}
			for form, isSame := range map[string]bool{
				"text": describe.Block(whole) == describe.Block(rest),
				"JSON": reflect.DeepEqual(describe.DetailsOf(whole), describe.DetailsOf(rest)),
			} {
				if what := name + " in " + form; isSame && notShown[what] == "" {
					t.Errorf("describe does not show %s", what)
				}
			}
			for _, c := range p.fields() {
				if c.Field == otherField && notShown[name+" in the preview"] == "" {
					t.Errorf("the preview shows %s as %v: add it to describe.Fields and explainedBy", name, c.New)
				}
			}
		})
	}
}

func parsePolicy(fields map[string]any) (*policy.Policy, error) {
	text, err := json.Marshal(map[string]any{"domain": "d", "policies": []any{fields}})
	if err != nil {
		return nil, err
	}
	set, err := policy.Parse("f.yaml", text)
	if err != nil {
		return nil, err
	}
	return set.Domain("d").Policies()[0], nil
}

// withoutEachField removes one field at a time from a value, at any depth, and calls visit while it is gone.
func withoutEachField(value any, prefix string, visit func(name string)) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			withoutEachField(item, prefix, visit)
		}
	case map[string]any:
		for key, item := range maps.Clone(v) {
			delete(v, key)
			visit(prefix + key)
			v[key] = item
			withoutEachField(item, prefix+key+".", visit)
		}
	}
}
