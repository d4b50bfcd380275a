package evaluator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestBlockFor_StartsAtTheFirstDenialAndIsNotExtended(t *testing.T) {
	set, err := policy.Parse("p.yaml", []byte(`{domain: shop, policies: [
		{endpoint_id: login, descriptor: [{key: user}], sliding_window: {limit: 2, window: 1min}, block_for: 1h, fail_mode: fail_closed},
		{endpoint_id: tried, descriptor: [{key: tried}], sliding_window: {limit: 1, window: 1min}, block_for: 1h, shadow: true, fail_mode: fail_closed},
		{endpoint_id: other, descriptor: [{key: other}], sliding_window: {limit: 1, window: 1min}, fail_mode: fail_closed}]}`))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		store, _ := memstore.New(memstore.Config{})
		replicas := []*Evaluator{newEvaluator(t, store), newEvaluator(t, store)}
		var e Evaluation
		for i, step := range []struct {
			after time.Duration
			call  call
			want  string
		}{
			{0, "user=a, other=a", "ALLOWED by other [1 0]"},
			{0, "user=a, other=a", "RATE_LIMITED by other, retry in 1m0s [1 denied]"}, // Another policy starts no block.
			{0, "user=a 3", "RATE_LIMITED (cost_above_max) by login [denied]"},
			{0, "user=a", "ALLOWED by login [0]"},
			{10 * time.Second, "user=a", "RATE_LIMITED by login, retry in 1h0m0s [denied]"},
			{10 * time.Second, "user=a", "RATE_LIMITED by login, retry in 59m50s [denied]"},
			{0, "user=b", "ALLOWED by login [1]"},
			{30 * time.Minute, "user=a, other=a", "RATE_LIMITED by login, retry in 29m50s [denied 1]"},
			{29*time.Minute + 50*time.Second, "user=a", "ALLOWED by login [1]"},
			{0, "tried=a", "ALLOWED by tried [ok]"},
			{0, "tried=a", "ALLOWED by tried, RATE_LIMITED by tried in shadow mode [ok]"},
			{10 * time.Minute, "tried=a", "ALLOWED by tried, RATE_LIMITED by tried in shadow mode [ok]"},
		} {
			time.Sleep(step.after)
			e.Reset()
			err := replicas[i%2].EvaluateHits(t.Context(), set, "shop", step.call, &e)
			if got := e.describe(); got != step.want || err != nil {
				t.Errorf("step %d: %s, %v, want %s", i, got, err, step.want)
			}
		}
	})
}

// A fallback rate is shared by all keys, so its denial says nothing about the one that it hits.
func TestBlockFor_IsStartedInTheFallbackLimiterOnlyByTheKeysOwnLimits(t *testing.T) {
	const login = "descriptor: [{key: user}], sliding_window: {limit: 10, window: 1min}, block_for: 1h"
	for fields, want := range map[string]time.Duration{login: time.Hour, login + ", fallback_rate_per_process: 1/s": time.Second} {
		e := mustEvaluate(t, newEvaluator(t, answering(t, "down")), parse(t, fields), "user=a 7")
		if e.Decision.Allowed || e.Decision.RetryAfter != want {
			t.Errorf("%s: %s, want a retry in %v", fields, e.describe(), want)
		}
	}
}
