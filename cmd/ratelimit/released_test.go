package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestAcceptOldNames(t *testing.T) {
	t.Setenv("RATELIMIT_REDIS_LANES", "3")
	t.Setenv("RATELIMIT_DENY_CACHE", "false")
	t.Setenv("RATELIMIT_BUCKET_CACHE", "true") // set for both versions
	t.Setenv("RATELIMIT_REDIS_CONNECTIONS", "")
	if err := os.Unsetenv("RATELIMIT_REDIS_CONNECTIONS"); err != nil { // until the test ends
		t.Fatal(err)
	}
	for _, c := range []struct{ old, now string }{
		{"serve --redis-lanes 4 --no-deny-cache", "serve --redis-connections 4 --no-bucket-cache"},
		{"serve --redis-lanes=4 --deny-cache=false", "serve --redis-connections=4 --bucket-cache=false"},
		{"drill all --hurry", "drill all --fast-sentinels"},
		{"explain --policies p a=--hurry", "explain --policies p a=--hurry"},
	} {
		if diff := cmp.Diff(strings.Fields(c.now), acceptOldNames(strings.Fields(c.old))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.old, diff)
		}
	}
	for variable, want := range map[string]string{"RATELIMIT_REDIS_CONNECTIONS": "3", "RATELIMIT_BUCKET_CACHE": "true"} {
		if got := os.Getenv(variable); got != want {
			t.Errorf("%s = %q, want %q", variable, got, want)
		}
	}
}

func TestServe_StartsWithTheFlagsOfOlderVersions(t *testing.T) {
	t.Parallel()
	s := startServe(t, []string{"RATELIMIT_REDIS_LANES=1"}, "--policies", policyFile(t, mesh), "--no-deny-cache",
		"--redis", "redis://127.0.0.1:1", "--redis-info-interval", "15s")
	s.awaitLog(t, map[string]any{"level": "warn", "flag": "--redis-info-interval"})
	s.awaitLog(t, map[string]any{"message": "policy", "store_away": "fail_open at 3/h per process"})
	s.awaitLog(t, map[string]any{"message": "policy", "store_away": "fail_closed"})
	if _, body := s.get(t, "/state"); !strings.Contains(body, `"lanes": 1,`) {
		t.Errorf("/state does not have one connection:\n%s", body)
	}
	_, body := s.get(t, "/policies")
	type oldPolicyText struct {
		Algorithm string `json:"algorithm"`
		MinCost   int64  `json:"min_cost"`
		MaxCost   int64  `json:"max_cost"`
	}
	var page struct {
		Domains []struct{ Policies []oldPolicyText }
	}
	if err := json.Unmarshal([]byte(body), &page); err != nil {
		t.Fatal(err)
	}
	want := []oldPolicyText{{"sliding_window", 1, 2}, {"token_bucket", 1, 5}}
	if diff := cmp.Diff(want, page.Domains[0].Policies); diff != "" {
		t.Errorf("/policies (-want +got):\n%s", diff)
	}
}

func TestImage_HasTheProgramWhereItWas(t *testing.T) {
	link, err := os.Readlink("../../deploy/image/ratelimit")
	if err != nil {
		t.Fatal(err)
	}
	dockerfile, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"\nCOPY deploy/image/ /\n", "\nENTRYPOINT [\"" + link + "\"]\n"} {
		if !strings.Contains(string(dockerfile), want) {
			t.Errorf("the Dockerfile has no line %s", want)
		}
	}
}

// Compose files of users may name the script where it was.
func TestNodeScript_IsFoundWhereItWas(t *testing.T) {
	script, err := os.ReadFile("../../deploy/compose/node.sh")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for path, text := range map[string]string{
		"compose/node.sh": string(script), "redis/node.sh": `echo "$0: $*"`,
	} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, path)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, path), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	out, err := exec.CommandContext(t.Context(), "sh", filepath.Join(dir, "compose/node.sh"), "replica").CombinedOutput()
	if err != nil || !strings.HasSuffix(string(out), "/redis/node.sh: replica\n") {
		t.Errorf("%v: %s", err, out)
	}
}
