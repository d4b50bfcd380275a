package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// withTeams returns a directory in which each of the teams a and b has these policies below its own path.
func withTeams(t *testing.T, a, b string) string {
	dir := filepath.Dir(policyFile(t, "{domain: mesh, teams: [{directory: a, match: {path_prefix: /a}, if_invalid: deny}, "+
		"{directory: b, match: {path_prefix: /b}, if_invalid: deny}]}"))
	for team, policies := range map[string]string{"a": a, "b": b} {
		if err := os.Mkdir(filepath.Join(dir, team), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, team, "p.yaml"), []byte("policies: ["+policies+"]"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// hourly returns n policies of a team. In the header of their key, # stands for the number of the policy.
func hourly(team string, n, limit int, header string) (policies string) {
	for i := range n {
		policies += fmt.Sprintf("{endpoint_id: %s.p%d, match: {path: /%[1]s/%[2]d}, per: {k: {header: %s}}, fail_mode: fail_open, "+
			"sliding_window: {limit: %d, window: 1h}}, ", team, i, strings.ReplaceAll(header, "#", fmt.Sprint(i)), limit)
	}
	return policies
}

func TestTeams_AnErrorOfOneHidesNothingOfAnother(t *testing.T) {
	broken := withTeams(t, "typo", hourly("b", 1, 5, "x-key"))
	if got := ratelimit(t, "explain", "--policies", broken, "GET", "/b/0", "-H", "x-key: 1"); got.code != 0 || !strings.Contains(got.out, "b.p0") {
		t.Errorf("explain: %+v", got)
	}
	repaired := withTeams(t, "", hourly("b", 1, 5, "x-user"))
	if got := ratelimit(t, "check", "--strict", "--against", broken, repaired); got.code != 1 || !strings.Contains(got.out, "x-user") {
		t.Errorf("check: %+v", got)
	}
}

func TestTeams_CheckFindsMoreHeadersThanAProxyCanSend(t *testing.T) {
	got := ratelimit(t, "check", "--strict", withTeams(t, hourly("a", 60, 5, "x-#"), hourly("b", 1, 5, "x-key")))
	if got.code != 1 || !strings.Contains(got.out, "a/p.yaml: the policies read 61") {
		t.Errorf("exit code %d: %.300s", got.code, got.errOut)
	}
}

func TestTeams_ShareNoBucketInAnOutage(t *testing.T) {
	dir := withTeams(t, hourly("a", 55, 2, "x-key"), hourly("b", 1, 1000, "x-key"))
	got := ratelimit(t, "generate", "envoy", "--policies", dir, "--service", "127.0.0.1:8081")
	if !strings.Contains(got.out, "max_tokens: 1000,") || !strings.Contains(got.errOut, "of the team a") {
		t.Errorf("the team b has no bucket of its own: %s", got.errOut)
	}
}

func TestTeams_CheckOfOnlyATeamsDirectorySaysHowToCheckIt(t *testing.T) {
	platform := withTeams(t, hourly("a", 1, 5, "x-key"), "")
	team := filepath.Join(platform, "a")
	for _, text := range []string{"policies: []", "{domain: mesh, policies: [" + hourly("other", 1, 5, "x-key") + "]}"} {
		if err := os.WriteFile(filepath.Join(team, "p.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{team, filepath.Join(team, "p.yaml")} {
			if got := ratelimit(t, "check", "--strict", path); got.code != 1 || !strings.Contains(got.errOut, "run ratelimit check "+platform) {
				t.Errorf("%s: %+v", text, got)
			}
		}
	}
}

func TestTeams_CheckWarnsIfATeamsKeyChangesWhereAListApplies(t *testing.T) {
	const policy = "{endpoint_id: %s.ip, per: {c: %s}, " + inlineDaily + "}"
	b := fmt.Sprintf(policy, "b", "{header: x-c}")
	with, without := withTeams(t, fmt.Sprintf(policy, "a", "client_address"), b), withTeams(t, "", b)
	for _, dir := range []string{with, without} {
		list := "overrides: [{when: {c: 198.51.100.0/24}, always: deny}]"
		if err := os.WriteFile(filepath.Join(dir, "lists.yaml"), []byte(list), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for want, dirs := range map[string][]string{"are no longer checked": {with, without}, "are now checked": {without, with}} {
		if got := ratelimit(t, "check", "--strict", "--against", dirs[0], dirs[1]); got.code != 1 || !strings.Contains(got.out, want) {
			t.Errorf("want %q: %+v", want, got)
		}
	}
}
