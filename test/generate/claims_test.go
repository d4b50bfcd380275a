package generate_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

// valueFilter writes the protobuf Value in x-value to the metadata own:c.
const valueFilter = `
- name: value
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.header_to_metadata.v3.Config
    request_rules:
    - {header: x-value, on_header_present: {metadata_namespace: own, key: c, type: PROTOBUF_VALUE, encode: BASE64}}`

func valueHeader(text string) string {
	var value structpb.Value
	if err := value.UnmarshalJSON([]byte(text)); err != nil {
		panic(err)
	}
	return "x-value: " + base64.StdEncoding.EncodeToString(must(proto.Marshal(&value)))
}

func TestOutageRulesAgreeWithTheServiceForEveryJSONType(t *testing.T) {
	t.Parallel()
	const (
		escaped = `["a\\b","trial-\"1\""]`
		nested  = `[{"a":"trial-1"},["trial-1",42],"paid"]`
	)
	values := []string{
		`""`, `"42"`, `"true"`, `"trial-1"`, `"TRIAL-é<\"\n"`, `"paid"`, `"[42]"`, `"` + long + `"`,
		`42`, `42.0`, `-42`, `4.5`, `0`, `7`, `4123456789012`, `4e30`, `5e-9`, `true`, `false`, `null`,
		`{}`, `{"value":42,"trial-1":"trial-1"}`,
		`[]`, `[""]`, `[null]`, `[42]`, `[7,4.5]`, `[4e30]`, `[false,true]`, `["paid"]`, `["é",null,"trial-é"]`,
		`["a,42,true,b"]`, `["trial-","x"]`, `["x","` + long + `"]`, escaped, nested,
	}
	// The outage rules cannot be sure of the values in unsure, and may cover those too.
	conditions := []struct {
		condition string
		unsure    []string
	}{
		{`[42, 4.5, true, paid]`, nil},
		{`{wildcard: "*"}`, []string{nested}},
		{`{wildcard: "trial-*"}`, []string{escaped, nested}},
		{`[7, {wildcard: "T*", ignore_case: true}]`, []string{escaped, nested}},
		{`{wildcard: "4*"}`, []string{escaped, nested, `4e30`, `5e-9`, `[4e30]`}},
		{`{wildcard: "*a*e"}`, []string{escaped, nested}},
		{`{wildcard: "*` + long + `"}`, slices.Concat(values[1:8], []string{`["x","` + long + `"]`, escaped, nested})},
	}
	type probe struct {
		path, header, about string
		isUnsure            bool
	}
	var policies []string
	var probes []probe
	var headers [2][]string
	for i, c := range conditions {
		for j, test := range []string{"claims: {c: %s}", "metadata: {'own:c': %s}"} {
			test, id := fmt.Sprintf(test, c.condition), fmt.Sprint(i, "-", j)
			policies = append(policies,
				fmt.Sprintf("endpoint_id: m%s, match: {path: /claim/m%[1]s, %s}, %s, fail_mode: fail_closed", id, test, daily(0)),
				fmt.Sprintf("endpoint_id: e%s, match: {path: /claim/e%[1]s}, except: {%s}, %s, fail_mode: fail_closed", id, test, daily(0)))
		}
	}
	s := setup{filters: valueFilter}.start(t, file(policies...))
	for _, value := range values {
		headers[0], headers[1] = append(headers[0], s.bearer("c", json.RawMessage(value))), append(headers[1], valueHeader(value))
	}
	for i, c := range conditions {
		for j := range headers {
			for k, value := range values {
				for _, part := range []string{"m", "e"} {
					probes = append(probes, probe{
						fmt.Sprint("/claim/", part, i, "-", j), headers[j][k], c.condition + " for " + value, slices.Contains(c.unsure, value),
					})
				}
			}
		}
	}
	status := func(p probe) int {
		r := s.send(p.path, p.header)
		defer r.Close()
		return r.status
	}
	want := map[probe]int{}
	for _, p := range probes {
		want[p] = map[int]int{http.StatusOK: http.StatusOK, http.StatusTooManyRequests: http.StatusServiceUnavailable}[status(p)]
	}
	s.want("429", "/claim/m1-0", s.bearer("c", 42))
	s.want("429", "/claim/m1-1", valueHeader("42"))
	s.killService()
	for _, p := range probes {
		if got := status(p); got != want[p] && (!p.isUnsure || got != http.StatusServiceUnavailable) {
			t.Errorf("%s, %s: got %d, want %d", p.path, strings.ReplaceAll(p.about, long, "LONG"), got, want[p])
		}
	}
}
