package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestLint_ExitsByTheWorst(t *testing.T) {
	ours, err := os.ReadFile("../../envoy/envoy.yaml")
	if err != nil {
		t.Fatal(err)
	}
	edited := func(old, replacement string) string {
		path := filepath.Join(t.TempDir(), "envoy.yaml")
		text := strings.ReplaceAll(string(ours), old, replacement)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil || text == string(ours) {
			t.Fatalf("%q is not replaced: %v", old, err)
		}
		return path
	}
	slow, misspelt := edited("refused-stream", "reset"), edited("resumint.tailor", "resumint.taylor")
	const policies = "../../envoy/policies"
	peers := policyFile(t, `domain: mesh
descriptors:
- {key: endpoint_id, value: default, rate_limit: {unit: day, requests_per_unit: 100}}
- {key: endpoint_id, value: pdftalk.ingest, descriptors: [{key: tenant, rate_limit: {unit: minute, requests_per_unit: 10}}]}
`)

	for name, c := range map[string]struct {
		args []string
		code int
		want string // in the output or on stderr
	}{
		"all well":                      {[]string{"--strict", "--policies", policies, "../../envoy/envoy.yaml"}, 0, "0 warn, 0 fail; routes checked: 3\n"},
		"files of envoyproxy/ratelimit": {[]string{"--policies", peers, "../../envoy/envoy.yaml"}, 1, "matches endpoint_id=resumint.tailor tenant=*"},
		"a warning":                     {[]string{slow}, 0, "WARN  retries"},
		"a warning that counts":         {[]string{"--strict", slow}, 1, "--strict"},
		"a failure":                     {[]string{"--policies", policies, misspelt}, 1, "endpoint_id=resumint.taylor"},
		"a failure without policies":    {[]string{misspelt}, 0, "0 fail"},
		"a service with more time":      {[]string{"--budget", "300ms", "../../envoy/envoy.yaml"}, 1, "Envoy waits 250ms for an answer, but the service may take 300ms"},
		"not Envoy's":                   {[]string{policies + "/mesh.yaml"}, 1, "no HTTP listener"},
		"policies that are not there":   {[]string{"--policies", "/nowhere", slow}, 1, "/nowhere"},
		"no file":                       {nil, 2, "FILE"},
		"no time":                       {[]string{"--budget", "0s", slow}, 2, "--budget"},
	} {
		got := ratelimit(t, append([]string{"lint"}, c.args...)...)
		if got.code != c.code || !strings.Contains(got.out+got.errOut, c.want) {
			t.Errorf("%s: exit code %d, want %d and %q\n%s%s", name, got.code, c.code, c.want, got.out, got.errOut)
		}
	}
}

func TestLint_PrintsJSON(t *testing.T) {
	got := ratelimit(t, "lint", "--json", "--budget", "1s", "../../envoy/envoy.yaml")
	var report struct {
		Schema, Routes int
		Worst          string
		Results        []struct {
			Check, Status, Reason, Remedy string
			Where                         []string
		}
	}
	if err := json.Unmarshal([]byte(got.out), &report); err != nil {
		t.Fatalf("%v:\n%s", err, got.out)
	}
	if got.code != 1 || report.Schema != 1 || report.Routes != 3 || report.Worst != "fail" || len(report.Results) != 2 {
		t.Fatalf("exit code %d, %+v", got.code, report)
	}
	if r := report.Results[0]; r.Check != "timeout" || r.Status != "fail" || r.Reason == "" || r.Remedy == "" || len(r.Where) != 2 {
		t.Errorf("%+v", r)
	}
	if r := report.Results[1]; r.Check != "policies" || r.Status != "skip" || !strings.Contains(r.Remedy, "--policies") {
		t.Errorf("without --policies: %+v", r)
	}
}

func TestLint_NotesAListenerThatLeadsAroundTheLimits(t *testing.T) {
	bootstrap := kit.Bootstrap("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3")
	limited := generateEnvoy(t, shopPolicy, "--into", kit.TempFile(t, "envoy.yaml", bootstrap)).out
	for action, isNoted := range map[string]bool{
		"route: {cluster: backend}": true,
		"route: {weighted_clusters: {clusters: [{name: other, weight: 9}, {name: backend, weight: 1}]}}": true,
		"route: {cluster: other}":          false,
		"redirect: {https_redirect: true}": false,
	} {
		second := strings.NewReplacer("name: edge", "name: second", "route: {cluster: backend}", action).Replace(bootstrap)
		files := []string{kit.TempFile(t, "second.yaml", second), kit.TempFile(t, "limited.yaml", limited)}
		got := ratelimit(t, append([]string{"lint", "--strict", "--policies", policyFile(t, shopPolicy)}, files...)...)
		words := strings.Join(strings.Fields(got.out), " ")
		if got.code != 0 || !strings.Contains(words, "0 warn, 0 fail; routes checked: 1") ||
			strings.Contains(words, "reach the cluster backend without the limits of") != isNoted {
			t.Errorf("%s: want a note %t, got %+v", action, isNoted, got)
		}
	}
}
