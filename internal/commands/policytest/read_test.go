package policytest_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/policytest"
)

func TestParse_NamesThePlaceAndTheRemedy(t *testing.T) {
	request := func(fields string) string { return withSteps("{request: GET /, " + fields + "}") }
	for _, c := range [][2]string{
		{"", "t.yaml: has no tests"},
		{"tests: [", "t.yaml:1"},
		{request("expct: 200"), `t.yaml:1:44: unknown key "expct" in a step: did you mean "expect"?`},
		{request("repeat: 2"), "t.yaml:1:9: the test expects nothing"},
		{request("expect: {headers: {}}"), "expect is empty"},
		{request("expect: {policy: totl}"), `has no policy "totl": did you mean "total"?`},
		{request("expect: {policies: [totl]}"), `has no policy "totl"`},
		{request("expect: {policy: none}"), "write policies: []"},
		{request("expect: {policy: mesh}"), "hand-written descriptor"},
		{request("client_address: 10.0.0.0/8"), "want an IP address"},
		{request("metadata: {plan: pro}"), "must have a namespace"},
		{request("headers: {x tenant: a}"), "is no name of a header"},
		{request("headers: {host: [a, b]}"), "several hosts"},
		{request("rejected_by_auth: 401, duration: 1s"), "duration has no effect"},
		{request("headers: {x-forwarded-for: 10.0.0.1}"), "add client_address"},
		{withSteps("{request: GTE /}"), `no policy names the method "GTE"`},
		{withSteps("{request: GET /?a=1}"), "in quotes"},
		{request("wait: 1s"), "has both request and wait"},
		{withSteps("{request: /ocr}"), "want a method and a URL"},
		{withSteps("{wait: 1s, expect: 200}"), "expect needs a request"},
		{withSteps("{wait: 1mo}"), "want a duration"},
		{withSteps("{wait: 999999999999999999999d}"), "at most 10y"},
		{withSteps("{wait: 6y}, {wait: 6y}"), "more than 10 years"},
		{withSteps("{request: GET /, repeat: 1000000}, {request: GET /}"), "more than 1000000 requests"},
		{"domain: shpo\n" + request("expect: {policy: ocr}"), `did you mean "shop"?`},
	} {
		tests, faults := policytest.Parse(policies(t, shop), "t.yaml", []byte(c[0]))
		if tests != nil || len(faults) != 1 || !strings.Contains(faults.Error(), c[1]) {
			t.Errorf("%s: got %q, want one error with %q", c[0], faults.Error(), c[1])
		}
	}
}

func TestLoad_ReportsTheErrorsOfAllFiles(t *testing.T) {
	_, err := policytest.Load(policies(t, read(t, "testdata/policies.yaml")), "testdata", "absent.yaml", "testdata/guides/plans.yaml")
	for _, want := range []string{"testdata: is a directory", "absent.yaml: cannot be read", "needs domain: want one of shop, staged"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

const everyKey = `
domain: shop
tests:
  - name: a
    domain: shop
    date: "2027-01-31"
    steps:
      - request: GET /
        headers: {a: b}
        client_address: 10.0.0.1
        claims: {a: b}
        metadata: {"a:b": c}
        mtls_identity: a
        response: {status: 200, headers: {a: [b]}, metadata: {"a:b": 1}}
        duration: 1s
        repeat: 1
        expect: {status: 200, policy: ocr, policies: [ocr], shadow_denied: [], denied_for: denylist, delay: 0s, body: a, headers: {a: b}}
      - {request: GET /, rejected_by_auth: 401, expect: 401}
      - {wait: 1s}
      - {redis: up}
`

// vary calls check with each value below v in turn removed or replaced, and with an unknown key in each mapping.
func vary(v any, check func()) {
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			vary(item, check)
		}
	case map[string]any:
		v["zzzzzz"] = 1
		check()
		delete(v, "zzzzzz")
		for key, value := range maps.Clone(v) {
			delete(v, key)
			check()
			for _, v[key] = range []any{
				nil, true, 0, 1.5, 99, 100, 599, 600, 999_999, 1_000_001, "", "zzzzzz", "1h30m", "1.5min", "1mo", "::1", "1999-01-01",
				"2100-01-01T00:00:00+01:00", "2027-01-31 23:00+01", "2027-01-31 23:00:00", "get https://a.test",
				[]any{},
				[]any{nil},
				map[string]any{},
				value,
			} {
				check()
			}
			vary(value, check)
		}
	}
}

func TestSchema_AgreesWithTheReader(t *testing.T) {
	schema, err := jsonschema.NewCompiler().Compile(docs + "tests.schema.json")
	must(t, err)
	var file, source any
	must(t, yaml.Unmarshal([]byte(everyKey), &file))
	must(t, schema.Validate(file))
	set, ofReader := policies(t, shop), map[string]bool{}
	needsPolicies, choices := regexp.MustCompile(`has no policy|domain is`), regexp.MustCompile(`"zzzzzz".*want one of (.*)`)
	vary(file, func() {
		content, err := json.Marshal(file)
		must(t, err)
		_, faults := policytest.Parse(set, "t.yaml", content)
		if needsPolicies.MatchString(faults.Error()) {
			return
		}
		if invalid := schema.Validate(file); (invalid == nil) != (faults == nil) {
			t.Errorf("%s\nreader: %v\nschema: %v", content, faults, invalid)
		}
		if m := choices.FindStringSubmatch(faults.Error()); m != nil {
			ofReader[wordSet(strings.Split(m[1], ", "))] = true
		}
	})
	must(t, json.Unmarshal([]byte(read(t, docs+"tests.schema.json")), &source))
	ofSchema := map[string]bool{}
	if collectChoices(source, ofSchema); !maps.Equal(ofReader, ofSchema) {
		t.Errorf("the keys and keywords differ:\nreader: %v\nschema: %v", ofReader, ofSchema)
	}
}

func wordSet(words []string) string { return fmt.Sprint(slices.Sorted(slices.Values(words))) }

// collectChoices adds the keys of each closed mapping of a schema, and the words of each enum.
func collectChoices(schema any, sets map[string]bool) {
	object, _ := schema.(map[string]any)
	if properties, ok := object["properties"].(map[string]any); ok && object["additionalProperties"] != nil {
		sets[wordSet(slices.Collect(maps.Keys(properties)))] = true
	}
	if words, ok := object["enum"].([]any); ok {
		sets[wordSet(strings.Fields(fmt.Sprintln(words...)))] = true
	}
	for _, inner := range object {
		collectChoices(inner, sets)
	}
}
