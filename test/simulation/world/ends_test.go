package world_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	. "github.com/honestlimit/ratelimit/test/simulation/world"
)

// The ends go to another replica, unless the generated filters send them back.
func TestGeneratedFilters_LetASequentialClientPassInEveryStall(t *testing.T) {
	w := New(t)
	for _, more := range []string{"", "fallback_rate_per_process: 50/s"} {
		h := history(Standalone, "token_bucket: {rate: 50/s}, running: {limit: 2, for_at_most: 10min}, fail_mode: fail_open, "+more)
		policies := kit.TempFile(t, "shop.yaml", h.Files["shop.yaml"])
		filters := kit.Output(t, kit.Binary(t), "generate", "envoy", "--policies", policies, "--service", "127.0.0.1:8081")
		h.Replicas, h.EndsGoBack = 2, strings.Contains(filters, "ends_back")
		for i := range time.Duration(8) {
			stall := 5 * time.Second * i
			h.Faults = append(h.Faults, Fault{Kind: Freeze, At: stall, For: 800 * ms})
			h.Requests = append(h.Requests, Request{At: stall + 50*ms, Path: "/a", EndReplica: 1, Runs: 3 * time.Second, Status: 200})
		}
		checkAnswers(t, play(t, w, h), slices.Repeat([]Answer{Allowed}, 8)...)
	}
}
