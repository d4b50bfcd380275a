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

// clientLog returns a log in Envoy's format with 40 requests, whose x-forwarded-for is made from their number.
func clientLog(t *testing.T, forwardedFor func(i int) string) string {
	var log strings.Builder
	for i := range 40 {
		fmt.Fprintf(&log, `[2026-05-04T08:00:00.250Z] "GET /x HTTP/1.1" 200 - 0 0 4 1 %q "-" "-" "a.test" "10.0.1.1:80"`+"\n", forwardedFor(i))
	}
	return policyFile(t, log.String())
}

func clientPolicy(t *testing.T, path string) string {
	return policyFile(t, "{domain: d, policies: [{endpoint_id: api, match: {path: "+path+"}, per: {ip: client_address}, "+
		"sliding_window: {limit: 1, window: 1h}, fail_mode: fail_open}]}")
}

func TestReplay_WarnsOfALoadBalancer(t *testing.T) {
	for want, forwardedFor := range map[string]func(int) string{
		"one address, 203.0.113.9": func(i int) string { return fmt.Sprintf("192.0.2.%d,203.0.113.%d", i, 9+i/37) },
		"name another client":      func(i int) string { return fmt.Sprintf("192.0.2.%d,198.51.100.%d", i, i%3) },
	} {
		args := []string{"replay", "--policies", clientPolicy(t, "/x"), clientLog(t, forwardedFor)}
		if got := ratelimit(t, append(args, "--strict")...); got.code != exitFault || !strings.Contains(got.out, want) {
			t.Errorf("want %q: got %+v", want, got)
		}
		if got := ratelimit(t, append(args, "--strict", "--trusted-hops=1")...); got.code != exitOK || strings.Contains(got.out, "Warning") {
			t.Errorf("with --trusted-hops: got %+v", got)
		}
	}
}

func TestReplay_WarnsOfAPolicyThatMatchesNoRequest(t *testing.T) {
	log := clientLog(t, func(i int) string { return fmt.Sprint("192.0.2.", i) })
	args := []string{"replay", "--policies", clientPolicy(t, "/api/x"), log}
	if got := ratelimit(t, args...); got.code != exitOK || !strings.Contains(got.out, "rewritten paths or hosts") {
		t.Errorf("got %+v", got)
	}
	got := ratelimit(t, append(args, "--strict", "--json")...)
	if got.code != exitFault || !strings.Contains(got.out, "rewritten") || !strings.Contains(got.out, `"most_denied": []`) {
		t.Errorf("with --strict: got %+v", got)
	}
	for _, policies := range []string{
		"policies: [{endpoint_id: open, match: {path: /x}, always: admit}]",
		"policies: [{endpoint_id: closed, match: {path: /x}, always: deny}]",
	} {
		if got := ratelimit(t, "replay", "--strict", "--policies", policyFile(t, "{domain: d, "+policies+"}"), log); got.code != exitOK {
			t.Errorf("%s: got %+v", policies, got)
		}
	}
}

func TestReplay_SaysHowManyKeysAListLeavesOut(t *testing.T) {
	log, page := clientLog(t, func(i int) string { return fmt.Sprint("192.0.2.", i%13) }), filepath.Join(t.TempDir(), "replay.html")
	got := ratelimit(t, "replay", "--policies", clientPolicy(t, "/x"), "--against", t.TempDir(), "--html", page, log)
	html, _ := os.ReadFile(page)
	if strings.Count(got.out, "and 3 more keys") != 2 || strings.Count(string(html), "and 3 more keys") != 2 {
		t.Errorf("want it for the most denied and the newly denied, in the text and the page: got %+v", got)
	}
}

func TestReplay_DoesNotJudgeAQueryThatTheLogMayHaveDropped(t *testing.T) {
	policies := policyFile(t, "{domain: d, policies: [{endpoint_id: api, per: {k: {query: key}}, "+
		"sliding_window: {limit: 1, window: 1h}, fail_mode: fail_open}]}")
	got := ratelimit(t, "replay", "--policies", policies, policyFile(t, `{"time":"2026-05-04T08:00:00Z","method":"GET","uri":"/"}`))
	if !strings.Contains(got.out, "not judged: the log lacks query") {
		t.Errorf("got %+v", got)
	}
}

func TestReplay_ReadsTheLimitOfTheDataSize(t *testing.T) {
	for soft, want := range map[string]int64{"unlimited": 0, "4000": 3000} {
		if got := usableData([]byte("Max file size  9  9  bytes\nMax data size   " + soft + "  unlimited  bytes\n")); got != want {
			t.Errorf("%s: got %d, want %d", soft, got, want)
		}
	}
}
