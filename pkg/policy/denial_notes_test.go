package policy

import (
	"fmt"
	"strings"
	"testing"
)

func domainWithResponse(t *testing.T, response, overrides string) *Domain {
	t.Helper()
	set, err := Parse("p.yaml", []byte("domain: d\npolicies:\n- {endpoint_id: a, per: {k: {header: k}}, fail_mode: fail_open, "+
		"token_bucket: {rate: 1/s}, response: {"+response+"}}\noverrides:\n"+overrides))
	if err != nil {
		t.Fatal(err)
	}
	if warnings := set.Domain("d").Warnings(); warnings != nil {
		t.Errorf("check --strict would fail: %v", warnings)
	}
	return set.Domain("d")
}

func TestNotes_ShowTheJSONThatABodyAlmostIs(t *testing.T) {
	for body, want := range map[string]string{
		`{"a": "100%,}",}`:        `{"a": "100%,}"}`,
		"{\n  \"a\": [1,],\n}\n":  `{ "a": [1] }`,
		`{“a”: “don’t”}`:          `{"a": "don’t"}`,
		`{'a': 'it\'s "x"'}`:      `{"a": "it's \"x\""}`,
		`{a: -1.5e+3, "b": None}`: `{"a": -1.5e+3, "b": null}`,
		"{\"a\":\u00a0true}":      `{"a": true}`,
		`‘{"a": 1}’`:              `{"a": 1}`,
		`['a']`:                   `["a"]`,
	} {
		note := domainWithResponse(t, fmt.Sprintf("body: %q", body), "").Notes().Error()
		_, advised, _ := strings.Cut(note, "Write ")
		if d := domainWithResponse(t, advised, ""); d.Policy("a").Denial.Body != want || d.Notes() != nil {
			t.Errorf("%s: got the note %q, want it to show %s", body, note, want)
		}
	}
}

func TestNotes_AreOnlyForBodiesThatAreMeantAsJSON(t *testing.T) {
	for response, want := range map[string]string{
		`body: '{"a": 1'`: "sent as text/plain: check its quotes, commas and brackets, like body:",
		`body: slow down, add_headers: {content-type: application/problem+json}`: "although its content-type says so",
		`body: '{"a": 1,}', add_headers: {content-type: text/plain}`:             "",
		`body: '{"a": "“b”,}"}'`:                                                 "",
		`body: '[429] slow down'`:                                                "",
		`body: '{name} is busy'`:                                                 "",
	} {
		if got := domainWithResponse(t, response, "").Notes().Error(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", response, got, want)
		}
	}
}

func TestNotes_OnBodiesOfOverridesAreFewAndNameNobody(t *testing.T) {
	overrides := "- {when: {k: a}, always: deny}\n- {when: {k: b}, always: deny, response: {body: '{}'}}\n"
	for i := range 100 {
		overrides += fmt.Sprintf(`- {when: {k: c%d}, always: deny, response: {body: '{"closed": "c%d",}'}}`+"\n", i, i/2)
	}
	const want = "p.yaml:7: body is not valid JSON, so it is sent as text/plain: remove the comma before the closing " +
		`bracket, like body: '{"error": "slow down"}' (also in 99 later overrides)`
	if got := domainWithResponse(t, "", overrides).Notes().Error(); got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

func TestResponse_NamesJitterInPlaceOfRetryAfter(t *testing.T) {
	_, err := Parse("p.yaml", []byte("{domain: d, policies: [{endpoint_id: a, match: {}, fail_mode: fail_open, "+
		"running: {limit: 1, for_at_most: 1h}, response: {add_headers: {Retry-After: 30}}}]}"))
	if err == nil || !strings.Contains(err.Error(), "write response: {jitter: 5s}") {
		t.Errorf("got %v", err)
	}
}
