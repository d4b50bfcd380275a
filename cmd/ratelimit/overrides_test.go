package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// documentedOverrides returns a file with the example of docs/overrides.md, in which nothing expires.
func documentedOverrides(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/overrides.md")
	if err != nil {
		t.Fatal(err)
	}
	example := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindSubmatch(page)[1]
	return policyFile(t, strings.ReplaceAll(string(example), "2027", "2127"))
}

func TestExplain_ShowsOverridesAndTheirPrecedence(t *testing.T) {
	file := documentedOverrides(t)
	for entries, want := range map[string]string{
		"plan=pro tenant=acme":     `(?s):14: sets numbers.*:15: .* until 2127.*:16: .*50/s, burst 50 .*2000000 each 1mo, starting on day 15 in America/New_York`,
		"plan=pro tenant=abuser":   `(?s):14: .*\(deny wins\).*:18: always deny, for the whole request\n`,
		"remote_address=192.0.2.7": `:17: always admit`,
		"tenant=abuser":            `:18: always deny`,
	} {
		got := ratelimit(t, append([]string{"explain", "--policies", file}, strings.Fields(entries)...)...)
		if got.code != 0 || !regexp.MustCompile(want).MatchString(got.out) {
			t.Errorf("%s: want %s in %+v", entries, want, got)
		}
	}
}

func TestServe_ShowsNoValueOfAnOverride(t *testing.T) {
	s := startServe(t, nil, "--policies", documentedOverrides(t))
	shown := s.Log()
	for _, path := range []string{"/", "/state", "/policies", "/metrics"} {
		_, body := s.get(t, path)
		shown += body
	}
	if value := regexp.MustCompile(`globex|abuser|192\.0\.2\.0`).FindString(shown); value != "" || !strings.Contains(shown, "Europe/Berlin") {
		t.Errorf("the log and the admin port show %q, want the policies without values of overrides", value)
	}
}
