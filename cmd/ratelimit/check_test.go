package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheck_ShowsWhatWouldBeEnforced(t *testing.T) {
	got := ratelimit(t, "check", policyFile(t, mesh))
	if got.code != 0 || got.errOut != "" {
		t.Fatalf("exit code %d, stderr %q", got.code, got.errOut)
	}
	lines := strings.Split(strings.TrimSpace(got.out), "\n")
	if len(lines) != 3 {
		t.Fatalf("%d lines, want a heading and two policies:\n%s", len(lines), got.out)
	}
	for i, want := range [][]string{
		{"DOMAIN", "ENDPOINT", "LIMIT", "WITHOUT REDIS"},
		{"mesh", "pdftalk.ingest", "endpoint_id=pdftalk.ingest, tenant=*", "2 in any 1h", "503 for everybody", "1 to 2", "mesh.yaml:3"},
		{"mesh", "resumint.tailor", "1/h, burst 5", "3/h for all together, in each replica", "1 to 5", "mesh.yaml:8"},
	} {
		for _, w := range want {
			if !strings.Contains(lines[i], w) {
				t.Errorf("line %q does not say %q", lines[i], w)
			}
		}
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
	lines := strings.Split(strings.TrimSpace(got.errOut), "\n")
	if len(lines) < 10 {
		t.Errorf("%d mistakes, want at least 10:\n%s", len(lines), got.errOut)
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
		"governed by", "resumint.tailor", "mesh.yaml:8", "1/h, burst 5", "rl:v1:{", "}:resumint.tailor:1",
		"3/h for all together, in each replica", "not by", "pdftalk.ingest", "entry 1 must be endpoint_id=pdftalk.ingest",
	} {
		if !strings.Contains(got.out, want) {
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
		"mesh is sharded by tenant: ",
		"note: " + path + `:8: everybody has slots of its own: its descriptor has no entry "tenant"` + "\n",
	} {
		if !strings.Contains(got.out, want) {
			t.Errorf("check does not say %q:\n%s", want, got.out)
		}
	}
	if strings.Contains(got.out, "tenant.path stays") {
		t.Errorf("check has a note about a policy that shares the slot:\n%s", got.out)
	}
	if got := ratelimit(t, "check", policyFile(t, mesh)); strings.Contains(got.out, "slot") {
		t.Errorf("check speaks of slots without shard_by:\n%s", got.out)
	}
}

func TestExplain_ShowsWhatSharesASlot(t *testing.T) {
	policies := policyFile(t, shardedMesh)
	for entries, want := range map[string]string{
		"tenant=acme path=/a": "shared with all buckets that agree in tenant\n",
		"path=/a":             `of its own: its descriptor has no entry "tenant"` + "\n",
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
		{"check " + path, "path_api-any path=/api/* 3 each 1h the same limit, but each replica counts alone"},
		{"explain --policies " + path + " --domain mesh path=/api/x", "governed by path_api-any"},
		{"explain --policies " + path + " --domain mesh path=/api/v1", "there is no second try"},
		{"import " + path, "fixed_window: {limit: 3, window: 1h}"},
	} {
		got := ratelimit(t, strings.Fields(c.args)...)
		if !strings.Contains(strings.Join(strings.Fields(got.out), " "), c.want) {
			t.Errorf("%s does not say %q:\n%s%s", c.args, c.want, got.out, got.errOut)
		}
	}
}

func TestCheck_WarnsOfInexactCounting(t *testing.T) {
	const budget = "charge: after_response, limits: [{fixed_window: {limit: 9, window: 1d}}, {token_bucket: {rate: 1/s}"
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
		if got.code != 0 || strings.Count(got.out, "warning: ") != min(len(want), 1) || !strings.Contains(got.out, want) {
			t.Errorf("%s: exit code %d, want 0 and the warning %q:\n%s%s", fields, got.code, want, got.out, got.errOut)
		}
	}
}
