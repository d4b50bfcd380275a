package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestCheck_FailsOnAMistakeUnlessTheFlagAcceptsIt(t *testing.T) {
	path := policyFile(t, `domain: shop
policies:
  - {endpoint_id: a, per: {ip: {header: x-forwarded-for}}, token_bucket: {rate: 5/s}, fail_mode: fail_open}
  - {endpoint_id: b, per: {ip: {header: X-Forwarded-For}}, token_bucket: {rate: 5/s}, fail_mode: fail_open}
`)
	for flags, code := range map[string]int{"": 1, "--json": 1, "--despite-mistakes": 0, "--despite-mistakes --strict": 0} {
		got := ratelimit(t, append([]string{"check", path}, strings.Fields(flags)...)...)
		if got.code != code || !strings.Contains(got.errOut, "mistake: "+path+":3:41: a: ") ||
			!strings.Contains(got.errOut, "mistake: "+path+":4:41: b: ") {
			t.Errorf("with %q, got %+v, want the exit code %d and both mistakes", flags, got, code)
		}
	}
}

const (
	twoPerHour = "sliding_window: {limit: 2, window: 1h}, fail_mode: fail_open"
	perClient  = "per: {client: client_address}, "
	// defaultLimit is the policy beside which another one needs replaces or before_auth.
	defaultLimit = "}, {endpoint_id: default, match: {}, " + twoPerHour
	higherLimit  = "match: {path: /search}, sliding_window: {limit: 100, window: 1h}, fail_mode: fail_open"
)

func shopWith(fields string) string {
	return "{domain: shop, policies: [{endpoint_id: a, " + fields + "}]}"
}

// mistakeRows have the fields of a policy. They are a mistake without the part between « and », which confirms it.
var mistakeRows = []struct{ fields, effect, confirmation string }{
	{"cost: {response_status: [401]«, estimate: 0»}, " + twoPerHour, "parallel guesses", "estimate: 0 once no replica runs 0.17.0"},
	{"cost: {response_status: [4xx]«, estimate: 0»}, " + twoPerHour, "parallel guesses", "estimate: 0"},
	{"match: {}, token_bucket: {rate: 1000/d«, burst: 1»}, fail_mode: fail_open", "only one request", "burst: 1"},
	{"cost: {response_header: x-n}, token_bucket: {rate: 10000/min«, burst: 167»}, fail_mode: fail_open", "is forgiven", "burst: 167"},
	{`match: {headers: {x-env: «!!str »"${STAGE}"}}, ` + twoPerHour, "the variable STAGE", "!!str"},
	{`match: {path: «!!str »"/users/:id"}, ` + twoPerHour, `write "/users/{id}"`, "!!str"},
	{"match: {methods: [«!!str »ANY]}, " + twoPerHour, "leave out methods", "!!str"},
	{`except: {headers: {user-agent: «!!str »"*bot*"}}, ` + twoPerHour, "{wildcard: VALUE}", "!!str"},
	{"match: {path: /health}, always: admit«, replaces: []»" + defaultLimit, "replaces: [default]", "replaces: [] once no replica runs 0.17.0"},
	{higherLimit + "«, replaces: []»" + defaultLimit, "If both should apply, lower this one", "replaces: [] once no replica runs 0.17.0"},
	{"per: {ip: {header: «!!str »x-forwarded-for}}, " + twoPerHour, "client_address", "!!str x-forwarded-for"},
	{"match: {}, «per: {}, »block_for: 1h, " + twoPerHour, "blocks all clients", "per: {}"},
	{"per: {plan: {header: x-plan, shared: true}}, block_for: «!!str »1h, " + twoPerHour, "blocks all clients", "block_for: !!str 1h"},
	{perClient + "cost: {response_status: [401], estimate: 1, reset_status: [«!!str »200]}, " + twoPerHour, "clear the failures", "!!str"},
	{perClient + "«before_auth: false, »cost: {response_status: [429]}, " + twoPerHour + defaultLimit, "429s of default", "before_auth: false"},
	{"descriptor: [{key: remote_address, value: «!!str »10.0.0.0/8}], token_bucket: {rate: 1/s}, fail_mode: fail_open", "CIDR range", "!!str"},
}

var confirmation = regexp.MustCompile("«.*?»")

func TestCheck_FailsOnEachMistakeUntilItIsConfirmed(t *testing.T) {
	passing := policyFile(t, "tests: [{name: loads, steps: [{wait: 1s}, {request: GET /other, expect: 200}]}]")
	for _, row := range mistakeRows {
		mistaken := policyFile(t, shopWith(confirmation.ReplaceAllString(row.fields, "")))
		got := ratelimit(t, "check", mistaken)
		_, text, _ := strings.Cut(got.errOut, "mistake: "+mistaken+":1")
		if got.code != 1 || !strings.Contains(text, row.effect) || !strings.Contains(text, "To confirm, write "+row.confirmation) ||
			!strings.Contains(text, "\n1 mistake: ") || strings.Contains(got.out, "note:") || strings.Contains(got.out, "warning:") {
			t.Errorf("%s: got %+v, want only a mistake that says %q and %q", row.fields, got, row.effect, row.confirmation)
		}
		if got := ratelimit(t, "test", "--policies", mistaken, passing); !strings.Contains(got.out, "loads") {
			t.Errorf("%s: test does not load the file: %+v", row.fields, got)
		}
		confirmed := policyFile(t, shopWith(strings.NewReplacer("«", "", "»", "").Replace(row.fields)))
		got = ratelimit(t, "check", "--strict", "--against", mistaken, confirmed)
		if got.code != 0 || strings.Contains(got.errOut, "mistake") || strings.Contains(got.out, "note:") {
			t.Errorf("%s: with the confirmation, got %+v, want no finding", row.fields, got)
		}
		if !strings.HasPrefix(got.out, "no changes") && !strings.Contains(got.out, "shop: the service alone") {
			t.Errorf("%s: the confirmation changes the proxies: %s", row.fields, got.out)
		}
	}
}

func TestCheck_FailsOnOtherMistakes(t *testing.T) {
	valid := shopWith("match: {}, " + twoPerHour)
	more := strings.Replace(valid, "endpoint_id: a", "endpoint_id: b", 1)
	for _, c := range []struct {
		files fileTree
		want  string // empty if there is no mistake
	}{
		{fileTree{"a.yaml": strings.Replace(valid, "shop", `"${ENV}"`, 1)}, "a.yaml:1:10: nothing replaces the variable ENV"},
		{fileTree{"a.yaml": strings.Replace(valid, "shop", `!!str "${ENV}"`, 1)}, ""},
		{fileTree{"a.yaml": shopWith("match: [{path_prefix: /a}, {path: /a/b, cost: 2}], " + twoPerHour)}, "mapping 2 of match never applies"},
		{fileTree{"a.yaml": valid, "b.json": more}, "b.json: its policies limit nothing"},
		{fileTree{"a.yaml": valid, "more/b.yaml": more}, "more: its policies limit nothing"},
		{fileTree{"a.yaml": valid, ".more/b.yaml": more}, ""},
		{fileTree{"a.yaml": valid, "staging/a.yaml": valid, "tests/a.yaml": "tests: []", "schema.json": "{}"}, ""},
		{fileTree{"a.yaml": valid, "rows.json": `{"overrides": [{"when": {"k": "v"}, "always": "deny"}]}`}, ""},
	} {
		got := ratelimit(t, "check", c.files.write(t))
		if got.code != min(len(c.want), 1) || !strings.Contains(got.errOut, c.want) {
			t.Errorf("%v: got %+v, want %q", c.files, got, c.want)
		}
	}
}

func TestExplain_WarnsOfSkippedPolicies(t *testing.T) {
	files := fileTree{"a.yaml": shopWith("match: {}, " + twoPerHour), "b.json": mesh}
	if got := ratelimit(t, "explain", "--policies", files.write(t), "GET", "/"); !strings.Contains(got.errOut, "b.json: the file is not read") {
		t.Errorf("got %+v", got)
	}
}

func TestCheck_RefusesNoSuspicion(t *testing.T) {
	for _, fields := range []string{
		`match: {claims: {scope: [{wildcard: '\*.read'}, "admin:*", "*"]}, headers: {accept: ["text/*", "*/*;q=0.8"]}}, ` + twoPerHour,
		`match: {headers: {user-agent: {wildcard: "*${JNDI:-*"}, x-token: pa$WORD1}}, always: deny`,
		`match: {path_prefix: /-}, response: {body: "Ask ${SUPPORT}."}, ` + twoPerHour,
		"per: {ip: {header: x-forwarded-for, shared: true}}, " + twoPerHour,
		"cost: {response_status: [5xx]}, " + twoPerHour,
		"cost: {response_status: [401]}, running: {limit: 2, for_at_most: 1min}, " + twoPerHour,
		"match: {}, token_bucket: {rate: 600/min}, max_delay: 5s, fail_mode: fail_open",
		"descriptor: [{key: tenant, value: acme}], block_for: 1h, " + twoPerHour,
		"descriptor: [{key: generic_key, value: 10.0.0.0/8}], " + twoPerHour,
		"match: {path: /health}, always: admit",
		"match: {path: /health}, always: admit" + defaultLimit + ", shadow: true",
	} {
		if got := ratelimit(t, "check", policyFile(t, shopWith(fields))); got.code != 0 {
			t.Errorf("%s: %s", fields, got.errOut)
		}
	}
}

func TestCheck_DoesNotAdviseReplacesForASecondCap(t *testing.T) {
	got := ratelimit(t, "check", policyFile(t, shopWith("match: {}, fixed_window: {limit: 1000000, window: 1d}, "+
		"fail_mode: fail_open"+defaultLimit)))
	if got.code != 0 || !strings.Contains(got.out, "allows less. Correct one of them") || strings.Contains(got.out, "replaces") {
		t.Errorf("got %+v", got)
	}
}

func TestCheck_NoRowOfAnExportDecidesAboutAMistake(t *testing.T) {
	const perTenant = ", per: {tenant: {header: x-tenant}}"
	for _, policies := range []string{higherLimit, "match: {path: /health}, always: admit"} {
		for _, rows := range []string{"", "{policy: default, when: {tenant: a}, limits: {default: 500}}", "{when: {tenant: a}, always: deny}"} {
			files := fileTree{"a.yaml": shopWith(policies + perTenant + defaultLimit + perTenant), "b.yaml": "overrides: [" + rows + "]"}
			if got := ratelimit(t, "check", files.write(t)); got.code != 0 {
				t.Errorf("%v: %s", files, got.errOut)
			}
		}
	}
}

func TestGuide_AMistakeStopsNoExport(t *testing.T) {
	t.Parallel()
	g := newGuide(t, policyFile(t, shopWith("match: {}, token_bucket: {rate: 600/min}, fail_mode: fail_open")))
	out, err := g.export(t, "CREATE TABLE customers (tenant TEXT, monthly REAL, until TEXT)")
	if err != nil || !strings.Contains(out, "mistake: ") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestCheck_AMistakeOfOneTeamStopsNoEditOfAnother(t *testing.T) {
	const mistaken = "{endpoint_id: a.all, match: {}, token_bucket: {rate: 100/min}, fail_mode: fail_open}"
	clean, old := withTeams(t, "", hourly("b", 1, 5, "x-key")), withTeams(t, mistaken, hourly("b", 1, 5, "x-key"))
	edited := withTeams(t, "\n"+mistaken, hourly("b", 1, 9, "x-key"))
	for _, c := range []struct {
		args []string
		code int
	}{{[]string{"--strict", "--against", old, edited}, 0}, {[]string{"--against", clean, old}, 1}, {[]string{old}, 1}} {
		if got := ratelimit(t, append([]string{"check"}, c.args...)...); got.code != c.code || !strings.Contains(got.errOut, "a.all: without burst") {
			t.Errorf("%v: got %+v, want the mistake and the exit code %d", c.args, got, c.code)
		}
	}
}

func TestCheck_FailsOnAnEditThatStartsAQuotaAgain(t *testing.T) {
	file := func(key, window, more string) string {
		return policyFile(t, shopWith("per: {"+key+": {header: x-tenant}}, fixed_window: {limit: 5, window: "+window+"}, "+
			"fail_mode: fail_closed"+more))
	}
	for _, c := range []struct {
		window, more, flag string
		code               int
		want               string
	}{
		{"1mo", "", "--json", 1, "whole quota again. Undo that change. To confirm, write policy_version: 2"},
		{"1mo", "", "--despite-mistakes", 0, "mistake: "},
		{"1mo", ", policy_version: 2", "--strict", 0, "note: usage is reset"},
		{"1h", "", "--regenerated", 0, "warning: "},
	} {
		got := ratelimit(t, "check", c.flag, "--against", file("tenant", c.window, ""), file("customer", c.window, c.more))
		if got.code != c.code || !strings.Contains(got.out+got.errOut, c.want) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestReplay_TheGateFailsIfAnEditIsNotJudged(t *testing.T) {
	t.Parallel()
	const line = `192.0.2.1 - - [05/Jan/2027:10:00:01 +0000] "GET /api HTTP/1.1" 200 5 "-" "curl"` + "\n"
	log := policyFile(t, line)
	file := func(match string, limit int) string {
		return policyFile(t, shopWith(fmt.Sprintf("match: {%s}, per: {tenant: {header: x-tenant}}, "+
			"sliding_window: {limit: %d, window: 1h}, fail_mode: fail_open", match, limit)))
	}
	edited := func(from, to string) string {
		return policyFile(t, strings.Replace(kit.Read(t, file("", 100)), from, to, 1))
	}
	old := "--against=" + file("", 100)
	for _, c := range []struct {
		policies string
		flags    []string
		code     int
	}{
		{file("", 1), []string{old}, 1},
		{file("", 1), nil, 1},
		{file("path: /api, headers: {x-plan: free}", 1), []string{old}, 1},
		{file("", 1), []string{old, "--despite-mistakes"}, 0},
		{file("", 100), []string{old}, 0},
		{file("", 200), []string{old}, 0},
		{edited("fail_mode: fail_open", "fail_mode: fail_closed, response: {status: 402}"), []string{old}, 0},
		{edited("fail_mode:", "before_auth: false, fail_mode:"), []string{old}, 0},
		{file("path: /new", 1), []string{old}, 0},
		{file("headers: {user-agent: wget}", 1), []string{old}, 0},
	} {
		got := ratelimit(t, append([]string{"replay", "--max-denied", "0", "--policies", c.policies, log}, c.flags...)...)
		if got.code != c.code || c.code == 1 && !strings.Contains(got.errOut, "Replay a log that has header.x-") {
			t.Errorf("%+v: exit code %d: %s", c, got.code, got.errOut)
		}
	}
}

func TestServe_LogsEachMistakeWithoutItsValue(t *testing.T) {
	t.Parallel()
	path := policyFile(t, shopWith(`except: {headers: {x-token: "*s3cret"}}, block_for: 1h, `+twoPerHour))
	s := startServe(t, nil, "--policies", path)
	set, err := policy.Load(policy.Own, path)
	if err != nil || len(set.Mistakes()) != 2 || strings.Contains(set.Mistakes().Error(), "s3cret") {
		t.Fatalf("%v, %v", set.Mistakes(), err)
	}
	for _, f := range set.Mistakes() {
		s.awaitLog(t, map[string]any{"level": "warn", "mistake": f.Error()})
	}
	if _, state := s.get(t, "/state"); !strings.Contains(state, "blocks all clients") {
		t.Errorf("/state lacks the mistake: %s", state)
	}
}
