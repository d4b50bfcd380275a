package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode"
)

func replayPolicy(t *testing.T, per string, limit int) string {
	return policyFile(t, fmt.Sprintf("{domain: d, policies: [{endpoint_id: api, per: {k: {header: %s}}, "+
		"sliding_window: {limit: %d, window: 1h}, fail_mode: fail_open}]}", per, limit))
}

// tenantLog returns a log with so many requests of one tenant.
func tenantLog(t *testing.T, tenant string, requests int) string {
	value, _ := json.Marshal(tenant)
	line := `{"start_time":"2026-05-04T08:00:00.250Z","method":"GET","path":"/","header.x-tenant":` + string(value) + "}\n"
	return policyFile(t, "not a request\n"+strings.Repeat(line, requests))
}

func TestReplay_MaxDeniedSetsTheExitCode(t *testing.T) {
	policies, log := replayPolicy(t, "x-tenant", 993), tenantLog(t, "acme", 1000)
	for flags, want := range map[string]int{
		"7": exitOK, "6": exitFault, "0.7%": exitOK, "0.69%": exitFault,
		"0.5": exitUsage, "101%": exitUsage, "NaN%": exitUsage,
		"0 --against " + policies:                         exitOK,
		"1 --against " + replayPolicy(t, "x-tenant", 995): exitFault,
		"2 --against " + replayPolicy(t, "x-tenant", 995): exitOK,
		"6 --against " + t.TempDir():                      exitFault,
		"7 --against " + t.TempDir():                      exitOK,
		"7 --against " + t.TempDir() + "/misspelt":        exitFault,
	} {
		got := ratelimit(t, append([]string{"replay", "--json", "--policies", policies, log, "--max-denied"}, strings.Fields(flags)...)...)
		if got.code != want {
			t.Errorf("--max-denied %s: got %+v, want exit code %d", flags, got, want)
		}
		if want == exitOK && (!json.Valid([]byte(got.out)) || !strings.Contains(got.out, `"skipped_lines": 1,`) || got.errOut != "") {
			t.Errorf("--max-denied %s: got %+v, want only JSON", flags, got)
		}
	}
}

func TestReplay_RejectsALogThatIsGivenTwice(t *testing.T) {
	log := tenantLog(t, "acme", 1)
	if got := ratelimit(t, "replay", "--policies", replayPolicy(t, "x-tenant", 1), log, log); !strings.Contains(got.errOut, "twice") {
		t.Errorf("got %+v", got)
	}
}

func TestReplay_ShowsNoResultForAPolicyThatIsNotJudged(t *testing.T) {
	got := ratelimit(t, "replay", "--policies", replayPolicy(t, "x-org", 1), "--max-denied", "0", tenantLog(t, "acme", 3))
	if !strings.Contains(got.out, `"header.x-org": "%REQ(x-org)%"`) || strings.Contains(got.out, "deni") ||
		!strings.Contains(got.errOut, "warning: --max-denied: policy api is not judged") {
		t.Errorf("got %+v", got)
	}
}

func TestReplay_KeepsTextFromTheLogText(t *testing.T) {
	policies, page := replayPolicy(t, "x-tenant", 1), filepath.Join(t.TempDir(), "replay.html")
	log := tenantLog(t, "<script>\x1b[2J\u009b\u202e"+strings.Repeat("x", 500), 2)
	text := ratelimit(t, "replay", "--policies", policies, "--html", page, log).out
	html, err := os.ReadFile(page)
	if err != nil || strings.Contains(string(html), "<script") || strings.Contains(text, strings.Repeat("x", 100)) {
		t.Errorf("the page has a script, or the value is not clipped: %v\n%s", err, text)
	}
	for _, out := range []string{text, string(html), ratelimit(t, "replay", "--policies", policies, "--json", log).out} {
		if !strings.Contains(out, `\u202e`) || strings.ContainsFunc(out, func(c rune) bool { return c != '\n' && !unicode.IsPrint(c) }) {
			t.Errorf("the value is not escaped in %q", out)
		}
	}
}

func TestReplay_ThePageReplacesOnlyAPage(t *testing.T) {
	policies, log, page := replayPolicy(t, "x-tenant", 1), tenantLog(t, "acme", 2), filepath.Join(t.TempDir(), "replay.html")
	for _, path := range []string{log, policies, tenantLog(t, "other", 1), t.TempDir(), "-", page + "/missing/page.html"} {
		if got := ratelimit(t, "replay", "--policies", policies, "--html="+path, log); got.code != exitUsage {
			t.Errorf("--html %s: got %+v", path, got)
		}
	}
	for range 2 {
		if got := ratelimit(t, "replay", "--policies", policies, "--html", page, log); got.code != exitOK {
			t.Errorf("got %+v", got)
		}
	}
}

func TestReplay_ShowsProgressOnATerminal(t *testing.T) {
	t.Setenv("GOGC", "100") // The command runs in this process.
	got := onTerminal(t, "replay", "--policies", replayPolicy(t, "x-tenant", 1), tenantLog(t, "acme", 2))
	if !strings.Contains(got.out, " MB\r\x1b[K2 requests from") {
		t.Errorf("got %q", got.out)
	}
}

func TestReplay_StrictFailsIfTheResultMayLackDenials(t *testing.T) {
	expired := policyFile(t, "overrides: [{policy: api, when: {k: acme}, limits: {api: 9}, until: 2026-05-05}]")
	log, plain := tenantLog(t, "acme", 3), replayPolicy(t, "x-tenant", 5)
	for want, args := range map[string][]string{
		"":           {"--policies", plain, log},
		"not judged": {"--policies", replayPolicy(t, "x-org", 5), log},
		"until":      {"--policies", plain, "--policies", expired, log},
		"skipped":    {"--policies", plain, log, tenantLog(t, "b", 1), policyFile(t, "a\nb\nc\n"+`{"time":"2026-05-04T08:00:00Z","method":"GET","path":"/","header.x-tenant":"c"}`+"\nd\n")},
	} {
		got := ratelimit(t, append([]string{"replay", "--strict"}, args...)...)
		if (got.code == exitOK) != (want == "") || !strings.Contains(got.errOut, want) {
			t.Errorf("want %q: got %+v", want, got)
		}
	}
}
