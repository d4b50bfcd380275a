package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/lab"
)

// Two installations share a Redis. One of them looks at a bucket that denies, and makes it new.
func TestBucket_ShowsAndResets(t *testing.T) {
	t.Parallel()
	redis, policies := lab.NewServer(t, lab.Config{}), policyFile(t, mesh)
	redis.SetUser("mine", "s3cret", "~mine:rl:*", "+evalsha", "+script|load", "+ping", "+role", "+time", "+get", "+set")
	flags := []string{"--policies", policies, "--redis", redis.URL()}
	mine := append(flags, "--redis-key-prefix", "mine:", "--redis-username", "mine", "--redis-password-file", passwordFile(t, "s3cret"))
	conn := dial(t, startServe(t, nil, append(mine, "--budget", "2s")...).GRPC, nil)
	other := dial(t, startServe(t, nil, append(flags, "--budget", "2s")...).GRPC, nil)
	for _, want := range []string{"ALLOWED", "ALLOWED", "RATE_LIMITED"} {
		mustDecide(t, conn, "pdftalk.ingest", tenant, want)
	}
	mustDecide(t, other, "pdftalk.ingest", tenant, "ALLOWED")

	command := append([]string{"bucket"}, append(mine, "--domain", "mesh", "endpoint_id=pdftalk.ingest", "tenant="+tenant)...)
	got := ratelimit(t, command...)
	if got.code != 0 || !strings.HasPrefix(got.out, "mine:rl:v1:{") || !strings.Contains(got.out, "2 per hour, sliding window  0 of 2  0     ") {
		t.Errorf("an empty bucket is shown as:\n%s%s", got.out, got.errOut)
	}
	if got = ratelimit(t, append(command, "--reset")...); got.code != 0 || !strings.Contains(got.out, "2 of 2") {
		t.Fatalf("the bucket could not be reset:\n%s%s", got.out, got.errOut)
	}
	if got = ratelimit(t, command...); got.code != 0 || !strings.Contains(got.out, "2 of 2") {
		t.Errorf("a new bucket is shown as:\n%s%s", got.out, got.errOut)
	}
	lab.Eventually(t, "the service admits again", func() bool {
		answer, err := ask(t.Context(), conn, "pdftalk.ingest", tenant)
		return err == nil && decision(answer) == "ALLOWED"
	})
}

// Two of three documents are read. The commands, the page and the log say so in the same words.
func TestRunning_IsShown(t *testing.T) {
	t.Parallel()
	redis, policies := lab.NewServer(t, lab.Config{}), policyFile(t, strings.Replace(mesh, "limit: 2, window: 1h}",
		"limit: 20, window: 1h}\n    running: {limit: 3, for_at_most: 10min}", 1))
	s := startServe(t, nil, "--policies", policies, "--redis", redis.URL(), "--budget", "2s")
	conn := dial(t, s.GRPC, nil)
	mustDecide(t, conn, "pdftalk.ingest", tenant, "ALLOWED")
	mustDecide(t, conn, "pdftalk.ingest", tenant, "ALLOWED")

	const words = "concurrency limit of 3, slot TTL 10 minutes"
	const both = "  limit             20 per hour, sliding window\n                    " + words + "\n"
	descriptor := []string{"--policies", policies, "--domain", "mesh", "endpoint_id=pdftalk.ingest", "tenant=" + tenant}
	bucket := append([]string{"bucket", "--redis", redis.URL()}, descriptor...)
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"check", policies}, both + "  cost in tokens    1 to 20\n  if Redis is down  denies requests\n"},
		{append([]string{"explain"}, descriptor...), both},
		{append([]string{"explain"}, descriptor...), ":pdftalk.ingest:1:running\n"},
		{bucket, "20 per hour, sliding window  18 of 20  0 "},
		{bucket, words + "  2        "},
		{append(bucket, "--reset"), words + "  0        0s\n"},
	} {
		if got := ratelimit(t, c.args...); got.code != 0 || !strings.Contains(got.out, c.want) {
			t.Errorf("%s does not say %q:\n%s%s", c.args[0], c.want, got.out, got.errOut)
		}
	}
	if _, page := s.get(t, "/"); !strings.Contains(page, words) {
		t.Errorf("the page does not say %q:\n%s", words, page)
	}
	for _, reason := range []string{"ALLOWED", "ALLOWED", "ALLOWED", "RATE_LIMITED"} {
		mustDecide(t, conn, "pdftalk.ingest", tenant, reason)
	}
	s.awaitLog(t, map[string]any{"message": "request denied", "limit": "3 running at once"})
}

func TestShadow_IsShownBesideTheEnforcedPolicy(t *testing.T) {
	t.Parallel()
	redis, policies := lab.NewServer(t, lab.Config{}), policyFile(t, mesh+`  - endpoint_id: trial
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant, value: acme}]
    sliding_window: {limit: 1, window: 1h}
    fail_mode: fail_closed
    shadow: true
`)
	conn := dial(t, startServe(t, nil, "--policies", policies, "--redis", redis.URL(), "--budget", "2s").GRPC, nil)
	for _, want := range []string{"ALLOWED", "ALLOWED", "RATE_LIMITED"} {
		mustDecide(t, conn, "pdftalk.ingest", "acme", want)
	}
	descriptor := []string{"--policies", policies, "--domain", "mesh", "endpoint_id=pdftalk.ingest", "tenant=acme"}
	bucket := append([]string{"bucket", "--redis", redis.URL()}, descriptor...)
	for _, c := range []struct {
		args []string
		want string
	}{
		{append([]string{"explain"}, descriptor...), "matches policy pdftalk.ingest\\s.*:pdftalk.ingest:1.*matches shadow policy trial\\s.*:trial:1"},
		{bucket, ":pdftalk.ingest:1.*0 of 2.*:trial:1.*0 of 1"},
		{append(bucket, "--reset"), ":pdftalk.ingest:1.*2 of 2.*:trial:1.*1 of 1"},
	} {
		if got := ratelimit(t, c.args...); got.code != 0 || !regexp.MustCompile("(?s)"+c.want).MatchString(got.out) {
			t.Errorf("%s does not say %q:\n%s%s", c.args[0], c.want, got.out, got.errOut)
		}
	}
}

// showsBucket tells whether the command finds a bucket from which one of two tokens was taken.
func showsBucket(t *testing.T, login lab.Login, tenant string, flags ...string) {
	t.Helper()
	got := ratelimit(t, append(append([]string{
		"bucket", "--policies", policyFile(t, mesh), "--redis-username", login.Username,
		"--redis-password-file", passwordFile(t, login.Password), "--domain", "mesh",
	}, flags...), "endpoint_id=pdftalk.ingest", "tenant="+tenant)...)
	if got.code != 0 || !strings.Contains(got.out, "1 of 2") {
		t.Errorf("the bucket is shown as:\n%s%s", got.out, got.errOut)
	}
}

func passwordFile(t *testing.T, password string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(path, []byte(password), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
