package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// everyKeyFiles returns files that together have every key of a policy file.
func everyKeyFiles(t *testing.T) (paths []string) {
	t.Helper()
	content, err := os.ReadFile("../../pkg/policy/testdata/every-key.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var files []map[string]any
	if err := yaml.Unmarshal(content, &files); err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if file["domain"] == nil {
			file["endpoint_id"] = "a"
			file = map[string]any{"domain": "d", "policies": []any{file}}
		}
		text, err := json.Marshal(file)
		if err != nil {
			t.Fatal(err)
		}
		path := policyFile(t, string(text))
		if err := os.Mkdir(filepath.Join(filepath.Dir(path), "search"), 0o700); err != nil { // That is a team.
			t.Fatal(err)
		}
		paths = append(paths, path)
	}
	return paths
}

// onTerminal runs a command in this process on a pseudo-terminal, and returns both of its streams as out.
func onTerminal(t *testing.T, args ...string) result {
	t.Helper()
	screen, tty := labtest.OpenTerminal(t)
	defer screen.Close()
	exited := make(chan int)
	go func() {
		code := run(args, tty, tty)
		tty.Close()
		exited <- code
	}()
	out, err := io.ReadAll(screen)
	code := <-exited
	if len(out) == 0 || !errors.Is(err, syscall.EIO) { // Linux reports the end of a terminal's output as EIO.
		t.Fatalf("%q has printed %d bytes: %v", args, len(out), err)
	}
	return result{code: code, out: string(out)}
}

func TestCheck_KeepsAMistakeOnOneLineInAPipe(t *testing.T) {
	got := ratelimit(t, "check", policyFile(t, "{domain: d, policies: [{endpoint_id: a, match: {path: '/users/:id/export'}, always: deny}]}"))
	if !regexp.MustCompile(`(?m)^mistake: .*/users/\{id\}/export".* before the text$`).MatchString(got.errOut) {
		t.Errorf("got %+v", got)
	}
}

func TestExplain_ShowsTheDescriptorThatBucketTakes(t *testing.T) {
	file := policyFile(t, "{domain: d, policies: [{endpoint_id: a, match: {path: '/u/{id}'}, per: {id: {path_param: id}}, always: deny}]}")
	if got := ratelimit(t, "explain", "--policies", file, "GET", "/u/Alice"); !strings.Contains(got.out, "endpoint_id=a id=alice\n") {
		t.Errorf("got %+v", got)
	}
}

func TestExplain_SaysWhatHappensToTheRequest(t *testing.T) {
	const hourly = "sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open"
	file := policyFile(t, `{domain: d, overrides: [{when: {c: 10.0.0.0/8}, always: admit}, {when: {k: vip}, always: admit}], policies: [
		{endpoint_id: ip, match: {path: /ip}, per: {c: client_address}, `+hourly+`},
		{endpoint_id: key, match: {path: /key}, per: {k: {query: k}}, `+hourly+`},
		{endpoint_id: cost, match: {path: /cost}, cost: {header: x-pages}, `+hourly+`},
		{endpoint_id: fixed, match: {path: /fixed}, cost: 3, charge: always, `+hourly+`},
		{endpoint_id: own, descriptor: [{key: a}], `+hourly+`},
		{endpoint_id: blocked, match: {path: /blocked}, always: deny}]}`)
	for args, want := range map[string]string{
		"/key?k=a --client-address 10.1.1.1": "skipped the request is on an allowlist",
		"/key?k=a&k=vip":                     "descriptor endpoint_id=key k=a limit",
		"/blocked --client-address 10.1.1.1": "denied an allowlist does not lift",
		"/cost -H x-pages:11":                "denied the request costs 11,",
		"/cost -H x-pages:10":                "descriptor endpoint_id=cost limit",
		"/fixed":                             "cost in tokens 3, also if denied",
		"/key?k=a%27%1b":                     `endpoint_id=key "$(printf 'k=a\047\033')"`,
		"localhost:10000/ip":                 "endpoint_id=ip c=192.0.2.1",
		"/ip --client-address foo":           "must be an IP address",
		"/other":                             "give its entries as KEY=VALUE",
	} {
		got := ratelimit(t, append([]string{"explain", "--policies", file, "GET"}, strings.Fields(args)...)...)
		if !strings.Contains(unwrapped(got.out+got.errOut), want) {
			t.Errorf("%s: want %q in\n%s%s", args, want, got.out, got.errOut)
		}
	}
}

func TestCheckAndExplain_Fit100ColumnsAndPrintJSON(t *testing.T) {
	name := strings.Repeat("long-name", 7)
	var hosts, alternatives []string
	for i := range 12 {
		hosts = append(hosts, fmt.Sprintf("host-%d.example.com", i))
		alternatives = append(alternatives, fmt.Sprintf("{path: /%s/%[1]s/:id%d, headers: {x-a: [%[1]s, é%[1]s]}}", name, i))
	}
	long := policyFile(t, fmt.Sprintf(`domain: %s
shard_by: [%[1]s]
policies:
  - endpoint_id: %[1]s
    match: [{hosts: [%s]}, %s]
    per: {%[1]s: {header: x-%[1]s, if_missing: share}}
    token_bucket: {rate: 1/s}
    running: {limit: 3, for_at_most: 1h}
    block_for: 1h
    response: {body: %[1]s%[1]s}
    fail_mode: fail_open
    fallback_rate_per_process: 1000/s
`, name, strings.Join(hosts, ", "), strings.Join(alternatives, ", ")))
	dropIn := policyFile(t, fmt.Sprintf("domain: d\ndescriptors:\n  - {key: %s, value: %[1]s*, descriptors: "+
		"[{key: %[1]s, rate_limit: {unit: day, requests_per_unit: 4}}]}\n", name))
	invalid := policyFile(t, fmt.Sprintf("domain: d\npolicies: [{%s: 1}]\n", name))
	files, err := filepath.Glob("../../docs/guides/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no guides: %v", err)
	}
	files = append(files, "../../envoy/policies", policyFile(t, everyKey), long, dropIn, invalid)
	for _, file := range append(files, everyKeyFiles(t)...) {
		explain := []string{"explain", "--policies", file}
		for _, args := range [][]string{
			{"check", "--despite-mistakes", file},
			append(explain, "POST", "http://host-1.example.com/a"),
			append(explain, "GET", "/api", "--claim", "org=acme", "--claim", "plan=pro"),
			append(explain, "k=v"),
			append(explain, name+"="+name, name+"=a"),
		} {
			text := onTerminal(t, args...)
			if args[0] == "check" && (text.code == 0) == (file == invalid) {
				t.Errorf("%q: exit code %d\n%s", args, text.code, text.out)
			}
			for line := range strings.SplitSeq(text.out, "\r\n") {
				if n := utf8.RuneCountInString(line); n > 100 {
					t.Errorf("%q prints a line of %d characters:\n%s", args, n, line)
				}
			}
			if got := ratelimit(t, append(args, "--json")...); got.code != text.code || !json.Valid([]byte(got.out)) {
				t.Errorf("%q --json: exit code %d, want %d and JSON:\n%s", args, got.code, text.code, got.out)
			}
		}
	}
}

const shop = `domain: shop
policies:
  - endpoint_id: api
    match: [{path_prefix: /api, methods: [POST], headers: {x-plan: [free, {wildcard: "trial*"}]}}]
    except: {client_address: 10.0.0.0/8}
    per: {tenant: {header: x-tenant}}
    cost: {response_header: x-tokens, estimate: 5}
    limits:
      - {name: rate, token_bucket: {rate: 30/min, burst: 20}, counts: requests}
      - {name: monthly, fixed_window: {limit: 1000, window: 1mo, time_zone: Asia/Tokyo}}
    block_for: 1h
    fail_mode: fail_open
    fallback_rate_per_process: 2/s
  - {endpoint_id: old, match: {path: "/old/:id"}, always: deny}
overrides:
  - {policy: api, when: {tenant: acme}, limits: {monthly: 5000}}
  - {when: {tenant: abuser}, always: deny}
`

// shopAPI has the fields of the policy api, with a verb for its monthly limit.
const shopAPI = `"endpoint_id": "api", "file": "mesh.yaml", "line": 3, "policy_version": 1,
	"descriptor": [{"key": "endpoint_id", "value": "api"}, {"key": "tenant", "value": "*"}],
	"match": [{"methods": ["POST"], "path_prefix": "/api",
		"conditions": [{"source": "header", "field": "x-plan", "values": ["free"], "wildcards": ["trial*"]}]}],
	"except": [{"conditions": [{"source": "client_address", "ranges": ["10.0.0.0/8"]}]}],
	"per": [{"name": "tenant", "source": "header", "field": "x-tenant", "if_missing": "deny"}],
	"limits": [
		{"name": "rate", "algorithm": "token_bucket", "limit": 20, "rate_per_second": 0.5, "counts_requests": true,
			"text": "30 per minute, burst 20, counting requests"},
		{"name": "monthly", "algorithm": "fixed_window", "limit": %d, "window_months": 1, "start_day": 1,
			"time_zone": "Asia/Tokyo", "text": "%[1]d per month, fixed window in Asia/Tokyo"}],
	"cost": {"charge": "after_response", "min": 0, "response_header": "x-tokens", "estimate": 5},
	"fail_mode": "fail_open", "fallback_rate_per_second": 2, "block_for_seconds": 3600`

const shopNeeds = `"whether the proxies were generated for api. A hot reload is not enough if a proxy:` +
	`\n- does not send header x-plan\n- does not send header x-tenant\n- does not send response_header x-tokens"`

// hashes finds the version of a domain, and the hash in a bucket's key.
var hashes = regexp.MustCompile(`\b[0-9a-f]{12}\b|\{[\w-]{22}\}`)

func mustPrintJSON(t *testing.T, code int, want string, args ...string) {
	t.Helper()
	got := ratelimit(t, append(args, "--json")...)
	var gotValue, wantValue any
	if err := json.Unmarshal([]byte(want), &wantValue); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(hashes.ReplaceAllString(got.out, "HASH")), &gotValue); err != nil || got.code != code {
		t.Fatalf("%q: exit code %d, want %d: %v\n%s%s", args, got.code, code, err, got.out, got.errOut)
	}
	if diff := cmp.Diff(wantValue, gotValue); diff != "" {
		t.Errorf("%q (-want +got):\n%s", args, diff)
	}
}

func TestCheck_JSONKeepsItsFields(t *testing.T) {
	t.Chdir(filepath.Dir(policyFile(t, shop)))
	mustPrintJSON(t, 1, `{"valid": true, "errors": [], "warnings": [],
		"not_checked": [`+shopNeeds+`, "whether your proxies enforce these policies. ratelimit lint checks that"],
		"domains": [{"name": "shop", "version": "HASH", "overrides": 2, "expired_overrides": 0, "policies": [
			{`+fmt.Sprintf(shopAPI, 1000)+`},
			{"endpoint_id": "old", "file": "mesh.yaml", "line": 14, "policy_version": 1, "always": "deny", "limits": [],
				"descriptor": [{"key": "endpoint_id", "value": "old"}], "match": [{"path": "/old/:id"}]}]}],
		"mistakes": [{"file": "mesh.yaml", "line": 14, "column": 38, "message": "old: /old/:id is compared as text, so it `+
		`matches only a path with that colon. For a parameter, write \"/old/{id}\". To confirm, write !!str before the text"}]}`, "check", "mesh.yaml")
}

func TestExplain_JSONKeepsItsFields(t *testing.T) {
	t.Chdir(filepath.Dir(policyFile(t, shop)))
	explain := []string{"explain", "--policies", "mesh.yaml"}
	request := append(explain, "POST", "/api", "-H", "x-plan: free")
	const old = `{"endpoint_id": "old", "file": "mesh.yaml", "line": 14, "reason": "path does not match /old/:id"}`
	const rest = `"domain": "shop", "warnings": [], "errors": []`
	for header, want := range map[string]string{
		"x-tenant: acme": `"matches": [{` + fmt.Sprintf(shopAPI, 5000) + `, "overrides": [{"file": "mesh.yaml", "line": 16}],
			"buckets": ["rl:v1:HASH:api:1", "rl:v1:HASH:api:1:block"], "derived_descriptor": ["endpoint_id=api", "tenant=acme"]}],
			"not_checked": ["how much the client has used, and whether block_for denies it now. ratelimit bucket shows that",
				` + shopNeeds + "]",
		"x-tenant: abuser": `"always": "deny", "matches": [{` + fmt.Sprintf(shopAPI, 1000) + `, "listed": "deny", "buckets": [],
			"overrides": [{"file": "mesh.yaml", "line": 17, "always": "deny", "whole_request": true}],
			"derived_descriptor": ["endpoint_id=api", "tenant=abuser"]}], "not_checked": [` + shopNeeds + "]",
		"x-other: a": `"matches": [{` + fmt.Sprintf(shopAPI, 1000) + `, "missing_key": "tenant", "buckets": [],
			"derived_descriptor": ["endpoint_id=api", "tenant="]}], "not_checked": [` +
			`"the rules of allowlists and denylists that depend on the header x-tenant. If the client has one, add -H 'x-tenant: VALUE'", ` +
			shopNeeds + "]",
	} {
		mustPrintJSON(t, 0, `{"matched": true, `+want+`, "misses": [`+old+`], `+rest+`}`, append(request, "-H", header)...)
	}
	mustPrintJSON(t, 1, `{"matched": false, "matches": [], "misses": [
		{"endpoint_id": "api", "file": "mesh.yaml", "line": 3, "reason": "entry 1 must have the key \"endpoint_id\""},
		{"endpoint_id": "old", "file": "mesh.yaml", "line": 14, "reason": "entry 1 must have the key \"endpoint_id\""}],
		"not_checked": ["the other policies and lists for the client's requests. To check them, describe a request, `+
		`like GET /path, in place of KEY=VALUE"], `+rest+`}`, append(explain, "user=ann")...)
	mustPrintJSON(t, 1, `{"matched": false, "matches": [], "misses": [], "warnings": [], "errors": [
		{"message": "--domain: \"edge\" is not configured, so the HTTP API answers 400, generated filters apply their outage rules, with 503 for fail_closed, and other filters limit nothing. Configured: shop"}]}`,
		append(explain, "--domain", "edge", "user=ann")...)
}

func TestCheckAndExplain_PrintErrorsAsJSON(t *testing.T) {
	t.Chdir(filepath.Dir(policyFile(t, strings.Replace(mesh, "fail_closed", "maybe", 1))))
	const faults = `"warnings": [], "errors": [{"file": "mesh.yaml", "line": 6, "column": 16,
		"message": "fail_mode is \"maybe\": want one of fail_open, fail_closed"}]`
	mustPrintJSON(t, 1, `{"valid": false, "domains": [], `+faults+`}`, "check", "mesh.yaml")
	mustPrintJSON(t, 1, `{"matched": false, "matches": [], "misses": [], `+faults+`}`, "explain", "--policies", "mesh.yaml", "a=b")
}
