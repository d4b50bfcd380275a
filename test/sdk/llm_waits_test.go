//go:build wide

package sdk_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// testParallelCalls checks that an SDK retries a call that is denied only because another has reserved the budget.
func testParallelCalls(t *testing.T, sdk *llmClient) {
	const running = "x-running" // The provider holds such a call until the test finishes it.
	started, finish := make(chan struct{}, 1), make(chan struct{}, 1)
	provider := func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(running) != "" {
			started <- struct{}{}
			select {
			case <-finish:
			case <-t.Context().Done():
			}
		}
		llmProvider(w, r)
	}
	// The budget has room for one estimate of the model large.
	policies := strings.Replace(kit.Read(t, llmPolicies), "limit: 50000000", "limit: 100000", 1)
	g := startLLMGatewayWith(t, kit.TempFile(t, "policies.yaml", policies), kit.Read(t, llmEnvoyFile), provider,
		"--timeout", kit.EnvoyTimeout.String())
	edge, err := url.Parse(g.url)
	kit.Check(t, err)

	for _, api := range []string{"chat", "messages"} {
		var first sync.WaitGroup
		first.Go(func() {
			g.wantPost(t, "/v1/chat/completions", `{"model":"large"}`, llmHeaders{running: "1"}, largeCost)
		})
		select {
		case <-started:
		case <-time.After(labtest.Timeout):
			t.Fatal("the first call has not reached the provider")
		}
		// The SDK gets its denial once the first call is settled, so that its retry does not depend on the machine's speed.
		waits := make(chan string, 3)
		relay := httputil.NewSingleHostReverseProxy(edge)
		relay.ModifyResponse = func(r *http.Response) error {
			if r.StatusCode == http.StatusTooManyRequests {
				waits <- r.Header.Get("retry-after")
				finish <- struct{}{}
				first.Wait()
			}
			return nil
		}
		relayed := *g
		relayed.url = "http://" + kit.Backend(t, relay)
		before := kit.Metrics(t, g.metrics).Sum("ratelimit_policy_ends_total")
		if got := sdk.call(t, &relayed, llmCall{API: api, Model: "large"}); got.Status != http.StatusOK {
			t.Fatalf("%s got %+v, want an answer to its retry", api, got)
		}
		if len(waits) != 1 || <-waits != "1" {
			t.Fatalf("%s was not denied exactly once, with retry-after: 1", api)
		}
		kit.Await(t, labtest.Timeout, "the end of both calls", func(context.Context) error {
			if ends := kit.Metrics(t, g.metrics).Sum("ratelimit_policy_ends_total") - before; ends != 2 {
				return fmt.Errorf("%v have ended", ends)
			}
			return nil
		})
	}
}

// testSlowAnswers checks that both routes override the stream idle timeout. One second stands for Envoy's five minutes.
func testSlowAnswers(t *testing.T, sdk *llmClient) {
	const manager = "          stat_prefix: llm\n"
	config := kit.Read(t, llmEnvoyFile)
	if !strings.Contains(config, manager) {
		t.Fatalf("%s lacks %q", llmEnvoyFile, manager)
	}
	config = strings.Replace(config, manager, manager+"          stream_idle_timeout: 1s\n", 1)
	slow := func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(1300 * time.Millisecond)
		llmProvider(w, r)
	}
	g := startLLMGatewayWith(t, llmPolicies, config, slow, "--timeout", kit.EnvoyTimeout.String())
	for _, api := range []string{"chat", "gemini"} {
		g.wantCall(t, sdk, llmCall{API: api, Model: "small"}, smallCost)
	}
}

// A worker that reads a whole prompt in one turn lets its rate limit check time out, at every attempt.
// A busy machine does that to some attempts only, so the test repeats them. Each takes seconds of CPU time.
// It is not parallel, so that no other test runs beside it.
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
