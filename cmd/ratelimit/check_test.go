package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// unwrapped replaces line breaks and alignment by single spaces.
func unwrapped(text string) string { return strings.Join(strings.Fields(text), " ") }

func TestCheck_ShowsWhatWouldBeEnforced(t *testing.T) {
	t.Chdir(filepath.Dir(policyFile(t, mesh)))
	got := ratelimit(t, "check", "mesh.yaml")
	if got.code != 0 || got.errOut != "" {
		t.Fatalf("exit code %d, stderr %q", got.code, got.errOut)
	}
	const want = `domain mesh: 2 policies

policy pdftalk.ingest (mesh.yaml:3)
  descriptor        endpoint_id=pdftalk.ingest, tenant=*
  limit             2 per hour, sliding window
  cost in tokens    1 to 2
  if Redis is down  denies requests

policy resumint.tailor (mesh.yaml:8)
  descriptor        endpoint_id=resumint.tailor, tenant=*
  limit             1 per hour, burst 5
  cost in tokens    1 to 5
  if Redis is down  the fallback limiter allows a total of 3 per hour in each service replica
`
	if got.out != want {
		t.Errorf("got\n%s\nwant\n%s", got.out, want)
	}
}

func TestCheck_FindsEveryMistakeAtOnce(t *testing.T) {
	path := policyFile(t, `domain: mesh
policies:
  - endpoint_id: Bad Name
    descriptor: [{key: a, value: [1]}]
    token_bucket: {rate: 10, burst: 0}
    fail_mode: maybe
    policy_version: 0
    colour: red
  - endpoint_id: twice
    descriptor: [{key: a, value: x}]
    sliding_window: {limit: 5, window: 60}
    fail_mode: fail_closed
    fallback_rate_per_process: 5/s
    policy_version: 1
  - endpoint_id: twice
    descriptor: [{key: b}]
    token_bucket: {rate: 10/s, burst: 5}
    fail_mode: fail_open
    policy_version: 1
`)
	got := ratelimit(t, "check", path)
	if got.code != 1 || got.out != "" {
		t.Errorf("exit code %d, stdout %q", got.code, got.out)
	}
	if n := strings.Count("\n"+got.errOut, "\n"+path); n < 10 {
		t.Errorf("%d mistakes, want at least 10:\n%s", n, got.errOut)
	}
	for _, place := range []string{":3:", ":4:", ":5:", ":6:", ":7:", ":8:", ":11:", ":13:", ":15:"} {
		if !strings.Contains(got.errOut, path+place) {
			t.Errorf("no mistake at %s:\n%s", place, got.errOut)
		}
	}
}

func TestCheck_TakesFilesTogether(t *testing.T) {
	dir := t.TempDir()
	paths := []string{filepath.Join(dir, "a.yaml"), filepath.Join(dir, "b.yaml")}
	for _, path := range paths {
		if err := os.WriteFile(path, []byte(mesh), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got := ratelimit(t, "check", paths[0], paths[1]); got.code != 1 || !strings.Contains(got.errOut, "b.yaml:3") {
		t.Errorf("exit code %d, stderr %q, want the second file to contradict the first", got.code, got.errOut)
	}
	if got := ratelimit(t, "check"); got.code != 2 {
		t.Errorf("without a file: exit code %d, want 2", got.code)
	}
}

func TestExplain_TellsWhichPolicyAndWhyNotTheOthers(t *testing.T) {
	policies := policyFile(t, mesh)
	got := ratelimit(t, "explain", "--policies", policies, "--domain", "mesh", "endpoint_id=resumint.tailor", "tenant=acme=1")
	if got.code != 0 {
		t.Fatalf("exit code %d, stderr %q", got.code, got.errOut)
	}
	for _, want := range []string{
		"matches policy resumint.tailor", "mesh.yaml:8", "1 per hour, burst 5", "rl:v1:{", "}:resumint.tailor:1",
		"the fallback limiter allows a total of 3 per hour in each service replica",
		"not applied pdftalk.ingest", "entry 1 must be endpoint_id=pdftalk.ingest",
	} {
		if !strings.Contains(unwrapped(got.out), want) {
			t.Errorf("explanation does not say %q:\n%s", want, got.out)
		}
	}
	if strings.Contains(got.out, "acme") {
		t.Errorf("explanation shows the tenant:\n%s", got.out)
	}
	for name, c := range map[string]struct {
		args []string
		code int
		want string
	}{
		"unmatched":      {[]string{"--domain", "mesh", "endpoint_id=other"}, 1, "unmatched"},
		"no such domain": {[]string{"--domain", "edge", "endpoint_id=other"}, 1, "mesh"},
		"no entry":       {[]string{"--domain", "mesh", "other"}, 2, "KEY=VALUE"},
	} {
		got := ratelimit(t, append([]string{"explain", "--policies", policies}, c.args...)...)
		if got.code != c.code || !strings.Contains(got.errOut, c.want) {
			t.Errorf("%s: exit code %d, stderr %q, want %d and %q", name, got.code, got.errOut, c.code, c.want)
		}
	}
}

const shardedMesh = `domain: mesh
shard_by: [tenant]
policies:
  - endpoint_id: tenant.path
    descriptor: [{key: tenant}, {key: path}]
    token_bucket: {rate: 10/s}
    fail_mode: fail_closed
  - endpoint_id: everybody
    descriptor: [{key: path}]
    token_bucket: {rate: 1000/s}
    fail_mode: fail_closed
`

func TestCheck_ShowsWhatSharesASlot(t *testing.T) {
	path := policyFile(t, shardedMesh)
	got := ratelimit(t, "check", path)
	if got.code != 0 || got.errOut != "" {
		t.Fatalf("exit code %d, stderr %q", got.code, got.errOut)
	}
	for _, want := range []string{
		"buckets with the same tenant share a slot",
		`  Cluster slot      not sharded: its descriptor has no entry "tenant"` + "\n",
	} {
		if !strings.Contains(got.out, want) {
			t.Errorf("check does not say %q:\n%s", want, got.out)
		}
	}
	if _, sharded, _ := strings.Cut(got.out, "policy tenant.path"); sharded == "" || strings.Contains(sharded, "slot") {
		t.Errorf("check has a note about a policy that shares the slot:\n%s", got.out)
	}
	if got := ratelimit(t, "check", policyFile(t, mesh)); strings.Contains(got.out, "slot") {
		t.Errorf("check speaks of slots without shard_by:\n%s", got.out)
	}
}

func TestExplain_ShowsWhatSharesASlot(t *testing.T) {
	policies := policyFile(t, shardedMesh)
	for entries, want := range map[string]string{
		"tenant=acme path=/a": "shared by all buckets with the same tenant\n",
		"path=/a":             `not sharded: its descriptor has no entry "tenant"` + "\n",
	} {
		args := append([]string{"explain", "--policies", policies, "--domain", "mesh"}, strings.Fields(entries)...)
		if got := ratelimit(t, args...); got.code != 0 || !strings.Contains(got.out, want) {
			t.Errorf("%s: exit code %d, explanation does not say %q:\n%s", entries, got.code, want, got.out)
		}
	}
}

func TestTools_ReadFilesOfEnvoyproxyRatelimit(t *testing.T) {
	path := policyFile(t, `domain: mesh
descriptors:
  - {key: path, value: /api/*, rate_limit: {unit: hour, requests_per_unit: 3}}
  - {key: path, value: /api/v1, descriptors: [{key: method, rate_limit: {unit: day, requests_per_unit: 4}}]}
`)
	for _, c := range []struct{ args, want string }{
		{"check " + path, "path_api-any (" + path + ":3) descriptor path=/api/* limit 3 per hour, fixed window"},
		{"check " + path, "also if denied if Redis is down the fallback limiter applies the same limit in each service replica policy "},
		{"explain --policies " + path + " --domain mesh path=/api/x", "matches policy path_api-any"},
		{"explain --policies " + path + " --domain mesh path=/api/v1", "matching does not backtrack"},
		{"import " + path, "fixed_window: {limit: 3, window: 1h}"},
	} {
		got := ratelimit(t, strings.Fields(c.args)...)
		if !strings.Contains(unwrapped(got.out), c.want) {
			t.Errorf("%s does not say %q:\n%s%s", c.args, c.want, got.out, got.errOut)
		}
	}
}

func TestCheck_WarnsOfInexactCounting(t *testing.T) {
	const budget = "charge: after_response, limits: [{fixed_window: {limit: 9, window: 1d}}, {token_bucket: {rate: 1/s, burst: 1}"
	for fields, want := range map[string]string{
		budget + "}]":                                           "none counts requests",
		budget + ", counts: requests}]":                         "does not mark usage reports",
		budget + ", counts: cost}]":                             "",
		"fixed_window: {limit: 9, window: 1d}":                  "credited to the next window",
		"fixed_window: {limit: 9, window: 1d}, max_cost: 1":     "",
		"sliding_window: {limit: 900000000, window: 1d}":        "taken for slot IDs",
		"sliding_window: {limit: 899999999, window: 1d}":        "",
		"token_bucket: {rate: 1/s}, replaces: [pdftalk.ingest]": "replaces applies to one call",
	} {
		got := ratelimit(t, "check", policyFile(t, mesh+"  - {endpoint_id: chat, descriptor: [{key: user}], fail_mode: fail_closed, "+fields+"}\n"))
		if got.code != 0 || strings.Count(got.out, "warning: ") != min(len(want), 1) || !strings.Contains(unwrapped(got.out), want) {
			t.Errorf("%s: exit code %d, want 0 and the warning %q:\n%s%s", fields, got.code, want, got.out, got.errOut)
		}
	}
}

func TestCheck_StrictFailsOnlyOnAWarning(t *testing.T) {
	old := policyFile(t, mesh)
	moved := policyFile(t, strings.Replace(mesh, "domain: mesh", "domain: mseh", 1))
	skipped := filepath.Dir(policyFile(t, mesh))
	if err := os.WriteFile(filepath.Join(skipped, "more.json"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args []string
		code int
		out  string
	}{
		{[]string{"--strict", "--against", old, old}, 0, "no changes\n"},
		{[]string{"--against", old, moved}, 0, "to the new domain mseh"},
		{[]string{"--strict", "--against", old, moved}, 1, "to the new domain mseh"},
		{[]string{"--strict", "--json", "--against", old, moved}, 1, `"resets_usage": true`},
		{[]string{"--strict", old}, 0, "domain mesh"},
		{[]string{"--strict", skipped}, 1, "domain mesh"},
	} {
		got := ratelimit(t, append([]string{"check"}, c.args...)...)
		if got.code != c.code || !strings.Contains(got.out, c.out) {
			t.Errorf("%v: got exit code %d and\n%s%s\nwant %d and %q", c.args, got.code, got.out, got.errOut, c.code, c.out)
		}
	}
}

func TestCheck_TakesThePoliciesAsTheOtherCommandsDo(t *testing.T) {
	path := policyFile(t, mesh)
	if got, want := ratelimit(t, "check", "--policies", path), ratelimit(t, "check", path); got != want || got.code != 0 {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := ratelimit(t, "check"); got.code != exitUsage {
		t.Errorf("without a file: %+v", got)
	}
}

func TestCheck_PrintsTheTimestampForARelativeUntil(t *testing.T) {
	for _, until := range []string{"2h", "+2h", "in 2 hours", "120min"} {
		earliest := time.Now().Add(2 * time.Hour).Truncate(time.Second)
		got := ratelimit(t, "check", policyFile(t, mesh+"overrides: [{when: {tenant: a}, always: deny, until: "+until+"}]"))
		_, text, _ := strings.Cut(strings.TrimSpace(got.errOut), "write until: ")
		at, err := time.Parse(time.RFC3339, strings.SplitN(text, "\n", 2)[0])
		if got.code != 1 || err != nil || at.Before(earliest) || at.After(time.Now().Add(2*time.Hour)) {
			t.Errorf("%s: %+v", until, got)
		}
	}
}

func TestCheck_ComparesTheOtherTeamsIfOneHasAnError(t *testing.T) {
	old := withTeams(t, hourly("a", 1, 5, "x-key"), hourly("b", 1, 5, "x-key"))
	got := ratelimit(t, "check", "--against", old, withTeams(t, "typo", hourly("b", 1, 2, "x-key")))
	if got.code != 1 || !strings.Contains(got.errOut, "a/p.yaml") || strings.Contains(got.out, "removed") ||
		!strings.Contains(got.out, "tightened policy b.p0") || !strings.Contains(got.out, "team a in domain mesh are not") {
		t.Errorf("got %+v", got)
	}
}

func TestCheck_SaysWhatIsNotCheckedOnlyIfThatIsNews(t *testing.T) {
	plain := policyFile(t, shopPolicy)
	byHeader := policyFile(t, strings.Replace(shopPolicy, "match:", "per: {tenant: {header: x-tenant}}, match:", 1))
	byAddress := policyFile(t, strings.Replace(shopPolicy, "match:", "per: {client: client_address}, match:", 1))
	for _, file := range []string{plain, byAddress} {
		if got := ratelimit(t, "check", file); got.code != 0 || got.errOut != "" {
			t.Errorf("a policy that every generated proxy enforces: %+v", got)
		}
	}
	got := ratelimit(t, "check", byHeader)
	if strings.Count(got.errOut, "not checked:") != 1 || !strings.Contains(got.errOut, "does not send header x-tenant") {
		t.Errorf("a policy that needs a header: %+v", got)
	}
	got = ratelimit(t, "check", "--against", plain, byHeader)
	if !strings.Contains(got.errOut, "ratelimit lint checks") {
		t.Errorf("an edit: %+v", got)
	}
}
