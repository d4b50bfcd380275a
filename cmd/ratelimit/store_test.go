package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Redis is not asked again about a tenant that is over its limit, unless a flag says so.
func TestServe_RemembersDenials(t *testing.T) {
	t.Parallel()
	redis := labtest.NewServer(t, lab.Config{})
	for name, c := range map[string]struct {
		flags []string
		cache bool
	}{
		"by default":       {nil, true},
		"with the flag":    {[]string{"--bucket-cache"}, true},
		"against the flag": {[]string{"--no-bucket-cache"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := startServe(t, nil, append(c.flags, "--policies", policyFile(t, mesh), kit.Budget(kit.RedisTimeout),
				"--redis", "redis://"+redis.Addr())...)
			s.awaitMetric(t, "ratelimit_store_connections_ready", 2)
			conn := dial(t, s.GRPC, nil)
			for range 2 {
				mustDecide(t, conn, "pdftalk.ingest", name, "ALLOWED")
			}
			const flood = 200
			for range flood {
				if got := mustDecide(t, conn, "pdftalk.ingest", name, "RATE_LIMITED"); got.GetStatuses()[0].GetLimitRemaining() != 0 {
					t.Fatalf("answer %v", got)
				}
			}
			var page struct {
				Redis struct {
					BucketCache struct{ Denied int } `json:"bucket_cache"`
				}
			}
			_, body := s.get(t, "/state")
			if err := json.Unmarshal([]byte(body), &page); err != nil {
				t.Fatal(err)
			}
			if got := page.Redis.BucketCache; c.cache != (got.Denied > 0) {
				t.Errorf("of %d requests %d were answered without Redis; the cache is on: %v", flood, got.Denied, c.cache)
			}
		})
	}
}

// deadAddress is one that nothing listens on.
func deadAddress(t *testing.T) string {
	t.Helper()
	addrs, err := lab.FreeAddresses(1)
	if err != nil {
		t.Fatal(err)
	}
	return addrs[0]
}

func TestServe_AnswersByTheTableWhileRedisIsAway(t *testing.T) {
	t.Parallel()
	addr := deadAddress(t)
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--redis", "redis://"+addr, "--breaker-failures", "3",
		"--breaker-quarantine", "7s", "--breaker-early-end-after", "90ms")
	conn := dial(t, s.GRPC, nil)
	if code, _ := s.get(t, "/readyz"); code != http.StatusOK {
		t.Errorf("GET /readyz = %d, want 200 whatever the store does", code)
	}
	opened := s.awaitLog(t, map[string]any{
		"level": "error", "to": "open", "cause": "dial", "redis": addr,
	})
	for field, most := range map[string]time.Duration{"quarantine": 7 * time.Second, "earliest_end": 90 * time.Millisecond} {
		// Up to a fifth is taken off at random.
		if got, err := time.ParseDuration(opened[field].(string)); err != nil || got > most || got < most*3/4 {
			t.Errorf("%s = %v, %v, want at most %v", field, got, err, most)
		}
	}
	if _, err := ask(t.Context(), conn, "pdftalk.ingest", tenant); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("fail_closed is answered %v, want FAILED_PRECONDITION", err)
	}
	mustDecide(t, conn, "resumint.tailor", tenant, "CIRCUIT_OPEN") // a slow fallback rate still admits one
	mustDecide(t, conn, "resumint.tailor", tenant, "EMERGENCY_LOCAL_LIMIT")
	if _, body := s.get(t, "/state"); !strings.Contains(body, `"state": "open"`) || !strings.Contains(body, addr) {
		t.Errorf("/state = %s", body)
	}
	if _, text := s.get(t, "/metrics"); !strings.Contains(text, `ratelimit_breaker_state{state="open"} 1`) ||
		!strings.Contains(text, `ratelimit_breaker_transitions_total{from="closed",to="open"} 1`) ||
		!strings.Contains(text, `ratelimit_emergency_tokens_total{domain="mesh",endpoint_id="resumint.tailor"} 1`) {
		t.Errorf("metrics do not show the outage:\n%s", text)
	}
	s.search(t, tenant)
}

// The other deny mode tells Envoy to deny, and why, in an answer.
func TestServe_DeniesByAnswerIfToldTo(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--redis", "redis://"+deadAddress(t),
		"--deny", "over_limit", "--breaker-failures", "1")
	s.awaitLog(t, map[string]any{"to": "open"})
	got := mustDecide(t, dial(t, s.GRPC, nil), "pdftalk.ingest", tenant, "CIRCUIT_OPEN")
	if got.GetOverallCode() != ratelimitv3.RateLimitResponse_OVER_LIMIT {
		t.Errorf("overall code = %v, want OVER_LIMIT", got.GetOverallCode())
	}
}

// The emergency limiter must learn of endpoints that a reload adds.
func TestServe_ConfiguresNewEndpoints(t *testing.T) {
	t.Parallel()
	path := policyFile(t, mesh)
	s := startServe(t, nil, "--policies", path, "--redis", "redis://"+deadAddress(t), "--breaker-failures", "1")
	s.awaitLog(t, map[string]any{"to": "open"})
	if err := os.WriteFile(path, []byte(strings.ReplaceAll(mesh, "resumint.tailor", "brand.new")), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	s.awaitLog(t, map[string]any{"message": "policies reloaded", "outcome": "installed"})
	mustDecide(t, dial(t, s.GRPC, nil), "brand.new", tenant, "CIRCUIT_OPEN")
}

func TestServe_ToleratesAsManyFailuresAsItIsTold(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--redis", "redis://"+deadAddress(t),
		"--breaker-failures", "1000000")
	s.awaitMetric(t, "ratelimit_breaker_failures", 6) // more than the default
	mustDecide(t, dial(t, s.GRPC, nil), "resumint.tailor", tenant, "REDIS_CONNECTION_ERROR")
}

// The password file is read for every connection, so that a wrong password can be corrected without a restart. Then the
// breaker closes at once, unless a flag says that it must wait.
func TestServe_ReadsThePasswordFromItsFileAnew(t *testing.T) {
	t.Parallel()
	const first, second = "pa55word-1-Zx81", "pa55word-2-Zx81"
	redis := labtest.NewServer(t, lab.Config{
		Password: second, Users: []string{"user limiter on >" + first + " ~* &* +@all"},
	})
	for flag, reason := range map[string]string{"--breaker-early-end": "ALLOWED", "--no-breaker-early-end": "CIRCUIT_OPEN"} {
		file := filepath.Join(t.TempDir(), "password")
		write := func(text string) {
			t.Helper()
			if err := os.WriteFile(file, []byte(text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write(second)
		s := startServe(t, nil, "--policies", policyFile(t, mesh), "--redis", "redis://"+redis.Addr(),
			"--redis-username", "limiter", "--redis-password-file", file, kit.Budget(kit.RedisTimeout),
			"--breaker-failures", "1", "--breaker-early-end-after", "1ms", flag)
		s.awaitLog(t, map[string]any{"to": "open", "cause": "auth"})
		write(first)
		s.awaitMetric(t, "ratelimit_store_connections_ready", 2)
		if reason == "ALLOWED" {
			s.awaitLog(t, map[string]any{"to": "closed", "trigger": "proof"})
		}
		mustDecide(t, dial(t, s.GRPC, nil), "resumint.tailor", flag, reason)
		s.search(t, first, second)
	}
}

func TestServe_KeepsThePasswordOfRedisToItself(t *testing.T) {
	t.Parallel()
	const password = "pa55word-Zx81"
	redis := labtest.NewServer(t, lab.Config{Password: password})
	s := startServe(t, []string{"RATELIMIT_REDIS_PASSWORD=" + password},
		"--policies", policyFile(t, mesh), "--redis", "redis://"+redis.Addr(), kit.Budget(kit.RedisTimeout))
	conn := dial(t, s.GRPC, nil)
	mustDecide(t, conn, "pdftalk.ingest", tenant, "ALLOWED")
	wrong := startServe(t, []string{"RATELIMIT_REDIS_PASSWORD=wrong-" + password},
		"--policies", policyFile(t, mesh), "--redis", "redis://"+redis.Addr(), "--breaker-failures", "1")
	wrong.awaitLog(t, map[string]any{"to": "open", "cause": "auth"})
	s.search(t, password, tenant)
	wrong.search(t, password, tenant)
}

// The log must say why no node of a Cluster can be used, here because of the password.
func TestServe_SaysWhyAClusterIsOfNoUse(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ reply, logged string }{
		"wrong password":     {"-WRONGPASS invalid username-password pair or user is disabled.", "WRONGPASS"},
		"it quotes commands": {"-ERR unknown command 'AUTH', with args beginning with: 'svc' 'hunter2'", "unknown command"},
	} {
		t.Run(name, func(t *testing.T) {
			node := labtest.NewFake(t, func([]string) string { return c.reply + "\r\n" })
			s := startServe(t, []string{"RATELIMIT_REDIS_PASSWORD=hunter2"}, "--policies", policyFile(t, mesh),
				"--redis", "cluster://"+node.Addr(), "--redis-username", "svc")
			line := s.awaitLog(t, map[string]any{"message": "no Cluster node returned the slot map"})
			if got := fmt.Sprint(line["error"]); !strings.Contains(got, c.logged) || !strings.Contains(got, node.Addr()) {
				t.Errorf("error %q, want one that names %s and %q", got, node.Addr(), c.logged)
			}
			s.search(t, "hunter2")
		})
	}
}
