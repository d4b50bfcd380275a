package rls_test

import (
	"context"
	"testing"
	"testing/synctest"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

// countingGuard is an embedder's own type around a guard.
type countingGuard struct {
	guard     *failure.Guard
	decisions int
}

func (c *countingGuard) Execute(ctx context.Context, p *failure.Plan) failure.Decision {
	c.decisions++
	return c.guard.Execute(ctx, p)
}

// secondAnswer makes two calls of the generated filters through a wrapped guard, under a policy with these fields.
func secondAnswer(t *testing.T, fields string) (answer *ratelimitv3.RateLimitResponse) {
	t.Helper()
	store, err := memstore.New(memstore.Config{})
	if err != nil {
		t.Fatal(err)
	}
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{})
	if err != nil {
		t.Fatal(err)
	}
	wrapped := &countingGuard{guard: guard}
	policies := parsed(t, "{domain: mesh, policies: [{endpoint_id: p, match: {}, fail_mode: fail_closed, "+fields+"}]}")
	s, err := rls.New(policies, wrapped, rls.Config{})
	if err != nil {
		t.Fatal(err)
	}
	in := ask(descriptor(
		match.KeyRequest, string(match.Late), match.KeyCanWait, "true", match.KeyAtEnd, "response_header.x-tokens",
	))
	for range 2 {
		if answer, err = s.ShouldRateLimit(t.Context(), in); err != nil {
			t.Fatal(err)
		}
	}
	if wrapped.decisions != 2 {
		t.Errorf("the wrapper has seen %d decisions, want 2", wrapped.decisions)
	}
	return answer
}

func TestWrappedGuard_LetsARequestWaitForMaxDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := secondAnswer(t, "token_bucket: {rate: 1/s, burst: 1}, max_delay: 5s")
		delay := got.GetDynamicMetadata().AsMap()[match.MetadataDelay]
		if got.GetOverallCode() != ratelimitv3.RateLimitResponse_OK || delay != 1000.0 {
			t.Errorf("got %v with a delay of %v ms, want OK and 1000", got.GetOverallCode(), delay)
		}
	})
}

// If the estimate of the first request counted as usage, the second would have to wait for an hour.
func TestWrappedGuard_TreatsAnEstimateAsAReservation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := secondAnswer(t, "sliding_window: {limit: 500, window: 1h}, cost: {response_header: x-tokens, estimate: 500}")
		wait := headersOf(got)["retry-after"]
		if got.GetOverallCode() != ratelimitv3.RateLimitResponse_OVER_LIMIT || wait != "1" {
			t.Errorf("got %v with retry-after %q, want OVER_LIMIT and 1", got.GetOverallCode(), wait)
		}
	})
}
