package generate_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestALostDomainLeavesRequestsToTheOutageRules(t *testing.T) {
	t.Parallel()
	policies := file("endpoint_id: closed, match: {path: /closed}, "+daily(1),
		"endpoint_id: open, match: {path: /open}, "+daily(2)+failOpen,
		"endpoint_id: stream, match: {path: /stream}, running: {limit: 1, for_at_most: 1min}")
	s := start(t, policies)
	s.want("200 0, 429", "/closed")
	running := s.send("/stream", "x-hold: 1")
	defer running.Close()

	s.reload(strings.Replace(policies, "mesh", "mehs", 1))
	s.want("503, 503", "/closed")
	s.want("200", "/open")
	s.await("429", "/open")
	s.want("200, 200, 200", "/about")
	s.awaitProxies("other", "unknown_domain", 1)
	s.shows("uses a domain that is not configured", "503 for fail_closed", "correct domain in the policy files")
	if page := s.admin("/lookup?request=/closed"); !strings.Contains(page, "use the domain mesh, which is not configured") {
		t.Errorf("the look-up does not name the domain of the proxy:\n%s", page)
	}
	if line := s.awaitLine(map[string]any{"level": "error", "state": "unknown_domain"}); !strings.Contains(line, "503") {
		t.Errorf("the log does not say what clients get: %s", line)
	}

	if running.status != 200 {
		t.Errorf("the running request has got %v", running)
	}
	slots := func() int { return len(s.redis.Client().Keys(t.Context(), "*:stream:*").Val()) }
	if slots() != 1 {
		t.Error("the running request holds no slot")
	}
	running.Close()
	labtest.Eventually(t, "its end releases the slot", func() bool { return slots() == 0 })

	s.reload("{domain: mesh, policies: []}")
	s.want("200, 200, 200", "/closed")
	s.want("200, 200, 200", "/open")
}

func TestALostDomainDeniesNothingInShadowMode(t *testing.T) {
	t.Parallel()
	policies := file("endpoint_id: closed, match: {path: /closed}, " + daily(1))
	s := setup{serve: []string{"--shadow"}}.start(t, policies)
	s.reload(strings.Replace(policies, "mesh", "mehs", 1))
	s.want("200, 200", "/closed")
}
