package policy_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func parseOne(fields, overrides string) (*policy.Set, error) {
	return policy.Parse("p.yaml", []byte("domain: d\npolicies:\n- {endpoint_id: a, per: {k: {header: k}}, fail_mode: fail_open, "+
		fields+"}\noverrides: ["+overrides+"]"))
}

func mistakesAndNotes(d *policy.Domain) policy.Faults { return append(d.Mistakes(), d.Notes()...) }

func TestNotes_ExplainNumbersThatMislead(t *testing.T) {
	const twoLimits = "limits: [{name: r, token_bucket: {rate: 1/s}}, {name: q, fixed_window: {limit: 100000, window: 1d}}]"
	for _, c := range []struct{ fields, overrides, want string }{
		{"token_bucket: {rate: 1000/d}", "", "only one request or token at a time, evenly spaced. To allow all 1000 together, write burst: 1000"},
		{"token_bucket: {rate: 100/min}", "", "only 2 requests or tokens at a time"},
		{"token_bucket: {rate: 1000/d, burst: 1}", "", ""},
		{"token_bucket: {rate: 10/s}", "", ""},
		{"token_bucket: {rate: 1/h}", "", ""},
		{"fixed_window: {limit: 9, window: 1y}", "", "write window: 12mo"},
		{"fixed_window: {limit: 9, window: 30d}", "", "write window: 1mo"},
		{"fixed_window: {limit: 9, window: 1mo}", "", ""},
		{"sliding_window: {limit: 9, window: 30d}", "", ""},
		{"token_bucket: {rate: 1/s}, cost: {response_status: [401], estimate: 1}", "", "Use sliding_window to count failures"},
		{"running: {limit: 1, for_at_most: 1d}", "", "stay taken for up to 1d"},
		{"running: {limit: 1, for_at_most: 1h}", "", ""},
		{"token_bucket: {rate: 1/s}, response: {status: 402}", "", "clients do not retry a 402"},
		{"fixed_window: {limit: 9, window: 1mo}, response: {status: 402}", "", ""},
		{"token_bucket: {rate: 5/s}, fallback_rate_per_process: 5/s", "", "all keys share fallback_rate_per_process"},
		{"token_bucket: {rate: 5/s}, fallback_rate_per_process: 50/s", "", ""},
		{twoLimits, "", "no client can reach the limit q, because the limit r allows less"},
		{twoLimits, "{policy: a, when: {k: x}, limits: {r: 2/s}}", ""},
	} {
		set, err := parseOne(c.fields, c.overrides)
		must(t, err)
		notes := mistakesAndNotes(set.Domain("d"))
		if c.want == "" && notes != nil || c.want != "" && (len(notes) != 1 || !strings.Contains(notes[0].Text, c.want)) {
			t.Errorf("%s: got %v, want %q", c.fields, notes, c.want)
		}
		if warnings := set.Domain("d").Warnings(); warnings != nil {
			t.Errorf("%s: there is a warning too: %v", c.fields, warnings)
		}
	}
}

func TestNotes_FindValidFilesThatDoNothing(t *testing.T) {
	const limited = "{endpoint_id: api, match: {path_prefix: /api}, per: {k: {header: k}}, token_bucket: {rate: 1/s}, fail_mode: fail_open}"
	const exempt = "endpoint_id: b, always: admit, match: "
	for _, c := range []struct{ domain, policy, override, want string }{
		{"d", exempt + "{path: /api/health}", "", "p.yaml:2: b: always: admit exempts its requests only from the policies in replaces, so it has no effect. Write replaces: [api]"},
		{"d", exempt + "{path: /health}, replaces: [api]", "", "no limit covers its requests"},
		{"d", exempt + "{path: /api/health}, replaces: [api]", "", ""},
		{"d", exempt + "{path: /api/health}, metadata: {probe: true}", "", ""},
		{"d", exempt + "{}, per: {c: client_address}", "{when: {c: 192.0.2.1}, always: deny}", ""},
		{"d", "endpoint_id: b, always: admit, descriptor: [{key: k}]", "", ""},
		{"d", `endpoint_id: b, always: deny, match: {path_prefix: "/${PREFIX}/ocr"}`, "", "the variable PREFIX"},
		{"d", `endpoint_id: b, always: deny, match: {headers: {k: [a, "secret-${key:-secret}"]}}`, "", "the variable key "},
		{"d", `endpoint_id: b, always: deny, descriptor: [{key: k, value: "$(TENANT)"}]`, "", "the variable TENANT"},
		{"d", `endpoint_id: b, always: deny, match: {path: "/$PREFIX/a"}`, "", "the variable PREFIX"},
		{"d", `endpoint_id: b, always: deny, match: {query: {env: "{{ .Values.env }}"}}`, "", "the variable .Values.env"},
		{"d", `endpoint_id: b, always: deny, match: {path: "/odata/$metadata", query: {price: "$5"}}`, "", ""},
		{"${DOMAIN}", "endpoint_id: b, always: deny, match: {path: /b}", "", "p.yaml:1:9: nothing replaces the variable DOMAIN"},
		{"d", "endpoint_id: b, always: deny, match: {path: /b}", `{when: {k: "${VIP}"}, always: admit}`, "p.yaml:3: nothing replaces the variable VIP"},
	} {
		set, err := policy.Parse("p.yaml", []byte("domain: "+c.domain+"\npolicies: ["+limited+", {"+c.policy+"}]\noverrides: ["+c.override+"]"))
		must(t, err)
		notes := mistakesAndNotes(set.Domain(c.domain))
		if c.want == "" && notes != nil || c.want != "" && (len(notes) != 1 || !strings.Contains(notes.Error(), c.want)) ||
			strings.Contains(notes.Error(), "secret") {
			t.Errorf("%s: got %v, want %q", c.policy, notes, c.want)
		}
	}
}

func TestParse_NamesAVariableThatMakesAPathInvalid(t *testing.T) {
	_, err := parseOne(`match: {path_prefix: "${PREFIX}"}, token_bucket: {rate: 1/s}`, "")
	if err == nil || !strings.Contains(err.Error(), "path_prefix: nothing replaces the variable PREFIX") {
		t.Errorf("got %v", err)
	}
}

func TestResponse_RejectsWhatWouldBreakIt(t *testing.T) {
	for response, want := range map[string]string{
		"status: 503":                                         "want 401, 402, 403, 411 or 429",
		"jitter: 2h":                                          "want at most 1h",
		"add_headers: {Content-Length: 5}":                    "would break the response",
		"add_headers: {':status': 200}":                       "is no name of a header",
		"add_headers: {retry-after: 5}":                       "is set by the service",
		"add_headers: {grpc-status: 0}":                       "is set by the service",
		"add_headers: {a-bin: x}":                             "gRPC clients",
		`add_headers: {a: "x\r\nb: y"}`:                       "printable ASCII",
		"add_headers: {a: é}":                                 "percent-encode",
		"add_headers: {a: x, A: y}":                           "twice",
		"add_headers: {content-type: text/html}":              "needs a body",
		"add_headers: {a: " + strings.Repeat("x", 2048) + "}": "want at most 16 with 2048",
	} {
		for _, c := range [][2]string{
			{"token_bucket: {rate: 1/s}, response: {" + response + "}", ""},
			{"token_bucket: {rate: 1/s}", "{when: {k: x}, always: deny, response: {" + response + "}}"},
		} {
			if _, err := parseOne(c[0], c[1]); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%.80q: got %v, want %q", c, err, want)
			}
		}
	}
}

func TestResponse_OfAnOverrideIsPartOfTheVersion(t *testing.T) {
	versions := map[string]bool{}
	for _, response := range []string{"null", "{status: 402}", "{status: 403}", "{add_headers: {}}"} {
		set, err := parseOne("token_bucket: {rate: 1/s}", "{when: {k: x}, always: deny, response: "+response+"}")
		must(t, err)
		versions[set.Version()] = true
	}
	if len(versions) != 4 {
		t.Errorf("four responses give %d versions", len(versions))
	}
}

func TestMistakes_AdviseAnExemptionThatLoadsAndLiftsNoBlock(t *testing.T) {
	const (
		limit  = "match: {}, per: {c: client_address}, token_bucket: {rate: 1/s}, fail_mode: fail_open}, "
		late   = "{endpoint_id: late, " + limit
		early  = "{endpoint_id: early, before_auth: true, " + limit
		banned = "{endpoint_id: banned, match: {client_address: 203.0.113.0/24}, always: deny}, "
		health = "match: {path: /health}"
		admins = "match: {claims: {role: admin}}"
	)
	for _, c := range []struct{ others, exempt, want, edit string }{
		{late + banned, health, "Write replaces: [late]", "replaces: [late]"},
		{banned, health, "Write replaces: [banned]", "replaces: [banned]"},
		{early, health, "Write replaces: [early] and before_auth: true", "replaces: [early], before_auth: true"},
		{early + late, admins, "Write replaces: [late]", "replaces: [late]"},
		{early, admins, "decided before authentication", ""},
	} {
		findings := func(edit string) policy.Faults {
			set, err := policy.Parse("p.yaml", []byte("{domain: d, policies: ["+c.others+"{endpoint_id: x, always: admit, "+c.exempt+", "+edit+"}]}"))
			must(t, err)
			return mistakesAndNotes(set.Domain("d"))
		}
		if got := findings(""); len(got) != 1 || !strings.Contains(got[0].Text, c.want) {
			t.Errorf("%+v: got %v", c, got)
		}
		if got := findings(c.edit); c.edit != "" && got != nil {
			t.Errorf("%+v: after the edit: %v", c, got)
		}
	}
}
