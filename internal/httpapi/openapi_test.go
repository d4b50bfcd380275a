package httpapi

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http/httptest"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/internal/usage"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

type object = map[string]any

var document = func() (root object) {
	if err := yaml.Unmarshal(openAPI, &root); err != nil {
		panic(err)
	}
	return root
}()

// at returns the object at a path below node, nil if there is none. It follows references.
func at(node any, path ...string) object {
	o, _ := node.(object)
	if ref, ok := o["$ref"].(string); ok {
		o = at(document, strings.Split(ref, "/")[1:]...)
	}
	if len(path) == 0 {
		return o
	}
	return at(o[path[0]], path[1:]...)
}

// validate checks types, enums and required fields. Unlike JSON Schema, it also rejects undocumented fields.
func validate(schema object, value any) (err error) {
	if choices, ok := schema["oneOf"].([]any); ok {
		if !slices.ContainsFunc(choices, func(c any) bool { return validate(at(c), value) == nil }) {
			return fmt.Errorf("%v is none of %v", value, choices)
		}
		return nil
	}
	kind := ""
	switch v := value.(type) {
	case object:
		kind = "object"
		required, _ := schema["required"].([]any)
		for _, name := range required {
			if v[name.(string)] == nil {
				return fmt.Errorf("%s is missing", name)
			}
		}
		for name, field := range v {
			err = errors.Join(err, validate(at(schema, "properties", name), field))
		}
	case []any:
		kind = "array"
		for _, item := range v {
			err = errors.Join(err, validate(at(schema, "items"), item))
		}
	case string:
		kind = "string"
	case bool:
		kind = "boolean"
	case float64:
		if v == math.Trunc(v) {
			kind = "integer"
		}
	}
	if enum, ok := schema["enum"].([]any); schema["type"] != kind || ok && !slices.Contains(enum, value) {
		return fmt.Errorf("%v does not fit %v", value, schema)
	}
	return err
}

func validateBody(message object, body string) error {
	if body == "" && message != nil && message["content"] == nil {
		return nil
	}
	var value any
	if err := json.Unmarshal([]byte(body), &value); err != nil {
		return err
	}
	return validate(at(message, "content", "application/json", "schema"), value)
}

// conforms checks a response against openapi.yaml, and the request too if it was accepted.
func conforms(path, sent string, got *httptest.ResponseRecorder) error {
	operation, code := at(document, "paths", path, "post"), strconv.Itoa(got.Code)
	described := at(operation, "responses", code)
	if other := at(operation, "responses", "default"); strings.Contains(other["description"].(string), code) {
		return validateBody(other, got.Body.String())
	}
	if got.Header().Get("Retry-After") != "" && at(described, "headers", "Retry-After") == nil {
		return errors.New("the header Retry-After is undocumented")
	}
	return errors.Join(validateBody(at(operation, "requestBody"), sent), validateBody(described, got.Body.String()))
}

func TestOpenAPI_HasTheOperationsFieldsAndBoundsOfTheCode(t *testing.T) {
	same := func(what string, code, file any) {
		if diff := cmp.Diff(code, file); diff != "" {
			t.Errorf("%s (-code +file):\n%s", what, diff)
		}
	}
	same("paths", slices.Sorted(maps.Keys(operations)), slices.Sorted(maps.Keys(at(document, "paths"))))
	schemas := at(document, "components", "schemas")
	for name, value := range (object{
		"Request": request{}, "Descriptor": descriptor{}, "Entry": entry{}, "Verdict": verdict{}, "Status": status{},
		"NearestLimit": nearestLimit{}, "DescriptorUsage": usage.Descriptor{}, "PolicyUsage": usage.Policy{},
		"LimitUsage": usage.Limit{},
	}) {
		var fields []string
		for _, f := range reflect.VisibleFields(reflect.TypeOf(value)) {
			if tag, _, _ := strings.Cut(f.Tag.Get("json"), ","); f.IsExported() && tag != "-" {
				fields = append(fields, tag)
			}
		}
		slices.Sort(fields)
		same(name, fields, slices.Sorted(maps.Keys(at(schemas, name, "properties"))))
	}
	same("decisions", fmt.Sprint(failure.Reasons), fmt.Sprint(at(schemas, "Decision")["enum"]))
	same("descriptors", maxDescriptors, at(schemas, "Request", "properties", "descriptors")["maxItems"])
	same("entries", policy.MaxEntries, at(schemas, "Descriptor", "properties", "entries")["maxItems"])
}
