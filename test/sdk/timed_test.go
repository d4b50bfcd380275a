//go:build timed

package sdk_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// A worker that reads a whole prompt in one turn lets its rate limit check time out, at every attempt.
// A busy machine does that to some attempts only, so the test repeats them. Each takes seconds of CPU time.
func TestLLMGuide_LargePromptPassesWithTheDefaultTimeout(t *testing.T) {
	g := startLLMGatewayWith(t, llmPolicies, kit.Read(t, llmEnvoyFile), llmProvider)
	answered := func(body string) {
		kit.Await(t, 5*time.Minute, "an answer", func(context.Context) error {
			if status := g.post(t, "/v1/chat/completions", body, nil); status != http.StatusOK {
				return fmt.Errorf("a conversation of %d bytes gets %d", len(body), status)
			}
			return nil
		})
	}
	// A worker that begins with such conversations runs the filter several times slower from then on.
	for range 10 {
		answered(agentHistory(5000))
	}
	answered(agentHistory(16 << 20))
}
