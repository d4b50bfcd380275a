package main

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestServe_ComparesItselfWithASecondService(t *testing.T) {
	t.Parallel()
	limits := func(ingest, tailor int) string {
		return policyFile(t, fmt.Sprintf(`domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant}]
    sliding_window: {limit: %d, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: resumint.tailor
    descriptor: [{key: endpoint_id, value: resumint.tailor}, {key: tenant}]
    sliding_window: {limit: %d, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: trial
    descriptor: [{key: endpoint_id, value: trial}, {key: tenant}]
    sliding_window: {limit: 1, window: 1d}
    fail_mode: fail_closed
    shadow: %t
`, ingest, tailor, ingest == 1))
	}
	second := startServe(t, nil, "--policies", limits(2, 1))
	s := startServe(t, nil, "--policies", limits(1, 1), "--compare", second.GRPC)
	conn := dial(t, s.GRPC, nil)
	compared := map[string]int{}
	for _, step := range []struct{ endpoint, decision, result string }{
		{"resumint.tailor", "ALLOWED", "same"},
		{"resumint.tailor", "RATE_LIMITED", "same"},
		{"elsewhere", "ALLOWED", "same"},
		{"trial", "ALLOWED", "same"},
		{"pdftalk.ingest", "ALLOWED", "other_limits"},
		{"pdftalk.ingest", "RATE_LIMITED", "denied_here"},
		{"pdftalk.ingest", "RATE_LIMITED", "same"},
	} {
		mustDecide(t, conn, step.endpoint, tenant, step.decision)
		compared[step.result]++
		s.awaitCompared(t, compared)
	}
	line := s.awaitLog(t, map[string]any{
		"result": "denied_here", "domain": "mesh", "limit_here": "1 per DAY", "limit_there": "2 per DAY",
	})
	if got := fmt.Sprint(line["keys"]); got != "[endpoint_id tenant]" {
		t.Errorf("the keys of the descriptor are %s", got)
	}
	s.search(t, tenant)

	if err := second.Stop(); err != nil {
		t.Error(err)
	}
	mustDecide(t, conn, "elsewhere", tenant, "ALLOWED")
	compared["no_answer"]++
	s.awaitCompared(t, compared)
}

// awaitCompared waits until ratelimit_compared_total has these values, and 0 for the other results.
func (s *service) awaitCompared(t *testing.T, want map[string]int) {
	t.Helper()
	s.await(t, "the comparison", func(context.Context) error {
		got := map[string]int{}
		_, text := s.get(t, "/metrics")
		for line := range strings.Lines(text) {
			var result string
			var n int
			rest, found := strings.CutPrefix(line, "ratelimit_compared_total{result=")
			if _, err := fmt.Sscanf(strings.Replace(rest, "}", " ", 1), "%q %d", &result, &n); found && err == nil && n > 0 {
				got[result] = n
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			return fmt.Errorf("(-want +got):\n%s", diff)
		}
		return nil
	})
}
