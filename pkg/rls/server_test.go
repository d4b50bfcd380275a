package rls_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

func TestNew_RefusesMissingParts(t *testing.T) {
	for name, make := range map[string]func() (*rls.Server, error){
		"no policies": func() (*rls.Server, error) { return rls.New(nil, admitting(), rls.Config{}) },
		"no executor": func() (*rls.Server, error) { return rls.New(parsed(t, mesh), nil, rls.Config{}) },
	} {
		if _, err := make(); err == nil {
			t.Errorf("%s: New() = nil error, want one", name)
		}
	}
}

func TestServer_StatusesAlignWithDescriptors(t *testing.T) {
	s := newServer(t, admitting(), rls.Config{})
	got, err := s.ShouldRateLimit(t.Context(), ask(
		descriptor(), tailor("acme"), descriptor("other", ""), ingest(""), tailor("acme")))
	if err != nil {
		t.Fatal(err)
	}
	ok := ratelimitv3.RateLimitResponse_OK
	reset := &durationpb.Duration{Seconds: 2}
	bucket := &ratelimitv3.RateLimitResponse_DescriptorStatus{
		Code: ok, LimitRemaining: 7, DurationUntilReset: reset,
		CurrentLimit: &ratelimitv3.RateLimitResponse_RateLimit{
			Name: "resumint.tailor", RequestsPerUnit: 200,
			Unit: ratelimitv3.RateLimitResponse_RateLimit_SECOND, UnitMultiplier: wrapperspb.UInt32(2),
		},
	}
	window := &ratelimitv3.RateLimitResponse_DescriptorStatus{
		Code: ok, LimitRemaining: 7, DurationUntilReset: reset,
		CurrentLimit: &ratelimitv3.RateLimitResponse_RateLimit{
			Name: "pdftalk.ingest", RequestsPerUnit: 1000,
			Unit: ratelimitv3.RateLimitResponse_RateLimit_MINUTE,
		},
	}
	unmatched := &ratelimitv3.RateLimitResponse_DescriptorStatus{Code: ok}
	want := []*ratelimitv3.RateLimitResponse_DescriptorStatus{unmatched, bucket, unmatched, window, bucket}
	if diff := cmp.Diff(want, got.GetStatuses(), protocmp.Transform()); diff != "" {
		t.Errorf("statuses (-want +got):\n%s", diff)
	}
	if got.GetOverallCode() != ok || len(got.GetResponseHeadersToAdd()) != 0 {
		t.Errorf("answer is %v with headers %v, want OK without", got.GetOverallCode(), got.GetResponseHeadersToAdd())
	}
}

func TestServer_TellsOfTheLimitInHeaders(t *testing.T) {
	names := [...]string{"RateLimit-Limit", "RateLimit-Remaining", "RateLimit-Reset"}
	s := newServer(t, admitting(), rls.Config{LimitHeaders: names})
	got, err := s.ShouldRateLimit(t.Context(), ask(ingest("acme")))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{names[0]: "1000", names[1]: "7", names[2]: "2"}
	if diff := cmp.Diff(want, headersOf(got)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	got, err = s.ShouldRateLimit(t.Context(), ask(descriptor("no", "limit")))
	if err != nil || len(headersOf(got)) > 0 {
		t.Errorf("without a limit, got %v, %v", got, err)
	}
}

func TestServer_ADenialHasOneRetryAfterAndAReset(t *testing.T) {
	const wait = 2500 * time.Millisecond
	for reason, cause := range map[failure.Reason]failure.Cause{
		failure.RateLimited: failure.CauseNone, failure.EmergencyLocalLimit: failure.CauseDeadline,
	} {
		d := &decider{decide: func(_ []limit.Charge, results []limit.Result) failure.Decision {
			results[0] = limit.Result{RetryAfter: wait, ResetAfter: wait}
			return failure.Decision{Reason: reason, Cause: cause, RetryAfter: wait}
		}}
		s := newServer(t, d, rls.Config{LimitHeaders: [...]string{"Limit", "Remaining", "Retry-After"}})
		got, err := s.ShouldRateLimit(t.Context(), ask(tailor("acme")))
		if err != nil {
			t.Fatal(err)
		}
		want := map[string]string{"retry-after": "3", "x-ratelimit-decision": reason.String()}
		if cause == failure.CauseNone {
			want["Limit"], want["Remaining"] = "200", "0"
		}
		if diff := cmp.Diff(want, headersOf(got)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", reason, diff)
		}
		denied := got.GetStatuses()[0]
		if denied.GetDurationUntilReset().GetSeconds() != 3 || (denied.GetCurrentLimit() != nil) != (cause == failure.CauseNone) {
			t.Errorf("%s: the status is %v", reason, denied)
		}
	}
}

func TestServer_PassesOnTheMetadataOfPoliciesThatAdmit(t *testing.T) {
	file := "domain: mesh\npolicies:\n"
	for name, metadata := range map[string]string{
		"full": "{from: full, full: 1}", "first": "{from: first, list: [1, x], deep: {b: {c: 1}, a: 7}}", "second": "{from: second, deep: {a: true, b: {d: 2}}}",
	} {
		file += fmt.Sprintf("  - {endpoint_id: %s, descriptor: [{key: %[1]s}], fixed_window: {limit: 9, window: 1d}, "+
			"fail_mode: fail_open, quota: true, metadata: %s}\n", name, metadata)
	}
	d := &decider{decide: func(charges []limit.Charge, results []limit.Result) failure.Decision {
		for i := range charges {
			results[i].Allowed = charges[i].Endpoint.ID != "full"
		}
		return failure.Decision{Reason: failure.Allowed, Allowed: true}
	}}
	s, err := rls.New(parsed(t, file), d, rls.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		keys []string
		want any
	}{
		{[]string{"full", "first", "second"}, map[string]any{
			"from": "first", "list": []any{1.0, "x"}, "deep": map[string]any{"a": 7.0, "b": map[string]any{"c": 1.0, "d": 2.0}},
		}},
		{[]string{"full"}, nil},
		{[]string{"unknown"}, nil},
	} {
		var descriptors []*commonv3.RateLimitDescriptor
		for _, key := range c.keys {
			descriptors = append(descriptors, descriptor(key, "x"))
		}
		got, err := s.ShouldRateLimit(t.Context(), ask(descriptors...))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(c.want, got.GetDynamicMetadata().AsMap()["metadata"]); diff != "" {
			t.Errorf("%v (-want +got):\n%s", c.keys, diff)
		}
	}
}

func TestServer_SaysThatNothingIsUsedUpWithoutALimit(t *testing.T) {
	exempt := &decider{decide: func([]limit.Charge, []limit.Result) failure.Decision {
		return failure.Decision{Reason: failure.Allowed, Cause: failure.CauseExempt, Allowed: true}
	}}
	policies := parsed(t, "domain: mesh\npolicies: [{endpoint_id: free, descriptor: [{key: free}], always: admit}]")
	s, err := rls.New(policies, exempt, rls.Config{})
	if err != nil {
		t.Fatal(err)
	}
	got, err := s.ShouldRateLimit(t.Context(), ask(descriptor("free", "x"), descriptor("unknown", "x")))
	if err != nil {
		t.Fatal(err)
	}
	if all := got.GetStatuses(); all[0].GetLimitRemaining() != math.MaxUint32 || all[1].GetLimitRemaining() != 0 {
		t.Errorf("statuses are %v, want 4294967295 remaining for the first only", all)
	}
}

func TestServer_ShowsNumbersOfShadowModeOnlyIfWanted(t *testing.T) {
	policies := parsed(t, "domain: mesh\npolicies: [{endpoint_id: x, descriptor: [{key: x}], shadow: true, "+
		"fixed_window: {limit: 3, window: 1h}, fail_mode: fail_open}]")
	for _, isShown := range []bool{false, true} {
		s, err := rls.New(policies, admitting(), rls.Config{ShowShadow: isShown})
		if err != nil {
			t.Fatal(err)
		}
		got, err := s.ShouldRateLimit(t.Context(), ask(descriptor("x", "x")))
		if err != nil {
			t.Fatal(err)
		}
		if has := got.GetStatuses()[0].GetCurrentLimit().GetRequestsPerUnit() == 3; has != isShown {
			t.Errorf("with ShowShadow: %v, the status is %v", isShown, got.GetStatuses()[0])
		}
	}
}

func TestServer_RepeatsTheRequestInMetadata(t *testing.T) {
	in := ask(descriptor("path", "/", "user", "x"), descriptor("a", "b"))
	in.HitsAddend, in.Descriptors[1].HitsAddend = 3, wrapperspb.UInt64(0)
	got, err := newServer(t, admitting(), rls.Config{RequestMetadata: true}).ShouldRateLimit(t.Context(), in)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]any{
		"decision": "ALLOWED", "cause": "unmatched", "degraded": false, "domain": "mesh", "hitsAddend": 3.0,
		"descriptors": []any{
			map[string]any{"entries": []any{"path=/", "user=x"}},
			map[string]any{"entries": []any{"a=b"}, "hitsAddend": 0.0},
		},
	}
	if diff := cmp.Diff(want, got.GetDynamicMetadata().AsMap()); diff != "" {
		t.Errorf("metadata (-want +got):\n%s", diff)
	}
}

// denyingSecond is a store in which only the second bucket of a call is used up.
type denyingSecond struct{}

func (denyingSecond) Submit(c *failure.Call) {
	for i := range c.Results {
		c.Results[i].Allowed = i != 1
	}
	c.Finish()
}

// Only the quota of the tenant for the first model is used up.
func TestServer_JudgesEachGroupOfQuotas(t *testing.T) {
	file := "domain: mesh\npolicies:\n"
	for _, keys := range []string{"{key: model}", "{key: model}, {key: tenant}"} {
		file += fmt.Sprintf("  - {endpoint_id: e%d, descriptor: [%s], fixed_window: {limit: 9, window: 1d}, "+
			"fail_mode: fail_open, quota: true, quota_by: [model]}\n", len(keys), keys)
	}
	guard, err := failure.NewGuard(denyingSecond{}, nil, metering(true), failure.GuardConfig{})
	if err != nil {
		t.Fatal(err)
	}
	s, err := rls.New(parsed(t, file), guard, rls.Config{})
	if err != nil {
		t.Fatal(err)
	}
	all := []*commonv3.RateLimitDescriptor{
		descriptor("model", "a"), descriptor("model", "a", "tenant", "x"),
		descriptor("model", "b"), descriptor("model", "b", "tenant", "x"),
	}
	for count, want := range map[int]ratelimitv3.RateLimitResponse_Code{
		2: ratelimitv3.RateLimitResponse_OVER_LIMIT, 4: ratelimitv3.RateLimitResponse_OK,
	} {
		got, err := s.ShouldRateLimit(t.Context(), ask(all[:count]...))
		if err != nil || got.GetOverallCode() != want {
			t.Errorf("%d descriptors: got %v, %v, want %v", count, got, err, want)
		}
		var passed any
		if count == 4 {
			passed = []any{map[string]any{"model": "b"}}
		}
		if diff := cmp.Diff(passed, got.GetDynamicMetadata().AsMap()["passedBackends"]); diff != "" {
			t.Errorf("%d descriptors: passed backends (-want +got):\n%s", count, diff)
		}
	}
}

func TestServer_DeniesWithTheNumbersOfTheStore(t *testing.T) {
	d := &decider{decide: func(_ []limit.Charge, results []limit.Result) failure.Decision {
		results[0] = limit.Result{Allowed: true, Remaining: 40, ResetAfter: time.Second}
		results[1] = limit.Result{RetryAfter: 6100 * time.Millisecond, ResetAfter: 6100 * time.Millisecond}
		return failure.Decision{Reason: failure.RateLimited, RetryAfter: results[1].RetryAfter, Governing: 1}
	}}
	got, err := newServer(t, d, rls.Config{}).ShouldRateLimit(t.Context(), ask(tailor("acme"), ingest("acme")))
	if err != nil {
		t.Fatal(err)
	}
	if got.GetOverallCode() != ratelimitv3.RateLimitResponse_OVER_LIMIT {
		t.Errorf("overall code = %v, want OVER_LIMIT", got.GetOverallCode())
	}
	codes := []ratelimitv3.RateLimitResponse_Code{got.GetStatuses()[0].GetCode(), got.GetStatuses()[1].GetCode()}
	want := []ratelimitv3.RateLimitResponse_Code{
		ratelimitv3.RateLimitResponse_OK, ratelimitv3.RateLimitResponse_OVER_LIMIT,
	}
	if diff := cmp.Diff(want, codes); diff != "" {
		t.Errorf("status codes (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(headers("RATE_LIMITED", "7"), headersOf(got)); diff != "" {
		t.Errorf("headers (-want +got):\n%s", diff)
	}
	for i, st := range got.GetStatuses() { // Envoy shows the reset of one of them beside retry-after
		if seconds := st.GetDurationUntilReset().GetSeconds(); seconds != 7 {
			t.Errorf("status %d says reset after %d s, want that of retry-after, 7", i, seconds)
		}
	}
	wantData := map[string]any{
		"decision": "RATE_LIMITED", "cause": "none", "endpoint_id": "pdftalk.ingest", "policy_version": 3.0,
		"degraded": false, "remaining": 0.0, "limit": "pdftalk.ingest", "denied_for": "rate_limit",
	}
	if diff := cmp.Diff(wantData, got.GetDynamicMetadata().AsMap()); diff != "" {
		t.Errorf("metadata (-want +got):\n%s", diff)
	}
	if len(got.GetRawBody()) != 0 {
		t.Error("the answer has a raw_body, which Envoy's mappers should make")
	}
}

func TestServer_RetryAfterIsAtLeastOneSecond(t *testing.T) {
	for wait, want := range map[time.Duration]string{
		time.Microsecond: "1", time.Second: "1", time.Second + 1: "2", 90 * time.Second: "90",
	} {
		d := &decider{decide: func([]limit.Charge, []limit.Result) failure.Decision {
			return failure.Decision{Reason: failure.RateLimited, RetryAfter: wait}
		}}
		got, err := newServer(t, d, rls.Config{}).ShouldRateLimit(t.Context(), ask(tailor("acme")))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(headers("RATE_LIMITED", want), headersOf(got)); diff != "" {
			t.Errorf("after %v (-want +got):\n%s", wait, diff)
		}
	}
}

func TestServer_PassesWhatNoPolicyGoverns(t *testing.T) {
	cases := []struct {
		name  string
		in    *ratelimitv3.RateLimitRequest
		count string // the domain that is counted
		shown rls.UnmatchedDescriptor
	}{
		{"a domain that is not configured", &ratelimitv3.RateLimitRequest{
			Domain: "elsewhere", Descriptors: []*commonv3.RateLimitDescriptor{tailor("acme")},
		}, "other", rls.UnmatchedDescriptor{Domain: "elsewhere", Keys: []string{"endpoint_id", "tenant"}}},
		{
			"a descriptor that no policy matches", ask(descriptor("path", "/")),
			"mesh",
			rls.UnmatchedDescriptor{Domain: "mesh", Keys: []string{"path"}},
		},
		{
			"a descriptor without entries", ask(descriptor()),
			"mesh",
			rls.UnmatchedDescriptor{Domain: "mesh", Keys: []string{}},
		},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			d := admitting()
			s := newServer(t, d, rls.Config{})
			got, err := s.ShouldRateLimit(t.Context(), c.in)
			if err != nil {
				t.Fatal(err)
			}
			want := map[string]any{"decision": "ALLOWED", "cause": "unmatched", "degraded": false}
			if diff := cmp.Diff(want, got.GetDynamicMetadata().AsMap()); diff != "" {
				t.Errorf("metadata (-want +got):\n%s", diff)
			}
			if got.GetOverallCode() != ratelimitv3.RateLimitResponse_OK || len(got.GetStatuses()) != 1 {
				t.Errorf("answer = %v, want OK with one status", got)
			}
			counted := map[string]uint64{"mesh": 0, "other": 0}
			counted[c.count] = 1
			if diff := cmp.Diff(counted, s.Stats().Unmatched); diff != "" {
				t.Errorf("counted (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff([]rls.UnmatchedDescriptor{c.shown}, shown(s)); diff != "" {
				t.Errorf("shown (-want +got):\n%s", diff)
			}
			if d.calls != 0 {
				t.Error("the decider was asked")
			}
		})
	}
}

// shown are the last unmatched descriptors, without their times.
func shown(s *rls.Server) []rls.UnmatchedDescriptor {
	last := s.Stats().LastUnmatched
	for i := range last {
		last[i].Last = time.Time{}
	}
	return last
}

// A misspelt key must not go unnoticed because another descriptor of the request has a policy.
func TestServer_CountsEachUnmatchedDescriptor(t *testing.T) {
	s := newServer(t, admitting(), rls.Config{})
	misspelt := func(ip string) *commonv3.RateLimitDescriptor { return descriptor("client_ip", ip) }
	for range 3 {
		if _, err := s.ShouldRateLimit(t.Context(), ask(tailor("a"), misspelt("10.0.0.1"), misspelt("10.0.0.2"))); err != nil {
			t.Fatal(err)
		}
	}
	if n := s.Stats().Unmatched["mesh"]; n != 6 {
		t.Errorf("%d unmatched descriptors were counted, want 6", n)
	}
	want := []rls.UnmatchedDescriptor{{Domain: "mesh", Keys: []string{"client_ip"}}}
	if diff := cmp.Diff(want, shown(s)); diff != "" {
		t.Errorf("shown (-want +got):\n%s", diff)
	}
}

// Whoever reaches the port can send any keys. What is remembered of them is bounded, and the newest come first.
func TestServer_RemembersFewUnmatchedDescriptors(t *testing.T) {
	s := newServer(t, admitting(), rls.Config{})
	long := strings.Repeat("k", 1000)
	for _, n := range []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 3, 13} {
		in := ask(descriptor(slices.Repeat([]string{long[:n], "value"}, 20)...), descriptor(long, ""))
		if _, err := s.ShouldRateLimit(t.Context(), in); err != nil {
			t.Fatal(err)
		}
	}
	var got []int
	for _, d := range shown(s) {
		if len(d.Keys) > 16 {
			t.Errorf("%d keys are shown, want at most 16", len(d.Keys))
		}
		got = append(got, len(d.Keys[0]))
	}
	if diff := cmp.Diff([]int{100, 13, 3, 12, 11, 10, 9, 8, 7, 6}, got); diff != "" {
		t.Errorf("lengths of the first keys (-want +got):\n%s", diff)
	}
}

func TestServer_CountsHits(t *testing.T) {
	peek := func(hits *wrapperspb.UInt64Value) *commonv3.RateLimitDescriptor {
		d := descriptor("endpoint_id", "peek")
		d.HitsAddend = hits
		return d
	}
	cases := []struct {
		name string
		in   *ratelimitv3.RateLimitRequest
		want int64
	}{
		{"none given", ask(peek(nil)), 1},
		{"by the request", &ratelimitv3.RateLimitRequest{
			Domain: "mesh", HitsAddend: 3, Descriptors: []*commonv3.RateLimitDescriptor{peek(nil)},
		}, 3},
		{"by the descriptor, which wins", &ratelimitv3.RateLimitRequest{
			Domain: "mesh", HitsAddend: 3, Descriptors: []*commonv3.RateLimitDescriptor{peek(wrapperspb.UInt64(2))},
		}, 2},
		{"0 by the descriptor asks without charging", ask(peek(wrapperspb.UInt64(0))), 0},
		{"descriptors of one bucket add up", ask(peek(wrapperspb.UInt64(1)), descriptor(), peek(wrapperspb.UInt64(2))), 3},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			d := admitting()
			if _, err := newServer(t, d, rls.Config{}).ShouldRateLimit(t.Context(), c.in); err != nil {
				t.Fatal(err)
			}
			if len(d.asked) != 1 || d.asked[0].Cost != c.want {
				t.Errorf("charges = %+v, want one that costs %d", d.asked, c.want)
			}
		})
	}
}

func TestServer_RaisesAPeekToTheMinimumCost(t *testing.T) {
	d := admitting()
	free := tailor("acme")
	free.HitsAddend = wrapperspb.UInt64(0)
	if _, err := newServer(t, d, rls.Config{}).ShouldRateLimit(t.Context(), ask(free)); err != nil {
		t.Fatal(err)
	}
	if d.asked[0].Cost != 1 {
		t.Errorf("cost = %d, want 1", d.asked[0].Cost)
	}
}

func TestServer_SaysWhatOneRequestMayCost(t *testing.T) {
	costing := func(d *commonv3.RateLimitDescriptor, hits uint64) *commonv3.RateLimitDescriptor {
		d.HitsAddend = wrapperspb.UInt64(hits)
		return d
	}
	peek := func(hits uint64) *commonv3.RateLimitDescriptor {
		return costing(descriptor("endpoint_id", "peek"), hits)
	}
	for name, c := range map[string]struct {
		in            *ratelimitv3.RateLimitRequest
		cost, maxCost int64
	}{
		"max_cost":                  {ask(peek(5)), 5, 4},
		"two of the same bucket":    {ask(peek(2), peek(3)), 5, 4},
		"more than fits an integer": {ask(peek(1 << 63)), limit.MaxCapacity + 1, 4},
		"no max_cost":               {ask(costing(tailor("acme"), 7)), 7, 0},
	} {
		t.Run(name, func(t *testing.T) {
			d := admitting()
			if _, err := newServer(t, d, rls.Config{}).ShouldRateLimit(t.Context(), c.in); err != nil {
				t.Fatal(err)
			}
			if got := d.asked[0]; len(d.asked) != 1 || got.Cost != c.cost || got.MaxCost != c.maxCost {
				t.Errorf("charges = %+v, want a cost of %d and at most %d", d.asked, c.cost, c.maxCost)
			}
		})
	}
}

func TestServer_DeniesWhatCostsTooMuch(t *testing.T) {
	d := &decider{decide: func([]limit.Charge, []limit.Result) failure.Decision {
		return failure.Decision{Reason: failure.RateLimited, Cause: failure.CauseCostAboveMax, Governing: 1}
	}}
	got, err := newServer(t, d, rls.Config{}).ShouldRateLimit(t.Context(), ask(tailor("a"), descriptor("endpoint_id", "peek")))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(headers("RATE_LIMITED", ""), headersOf(got)); diff != "" {
		t.Errorf("headers (-want +got):\n%s", diff)
	}
	want := map[string]any{
		"decision": "RATE_LIMITED", "cause": "cost_above_max", "endpoint_id": "peek", "policy_version": 1.0,
		"degraded": false, "denied_for": "cost_too_high",
	}
	if diff := cmp.Diff(want, got.GetDynamicMetadata().AsMap()); diff != "" {
		t.Errorf("metadata (-want +got):\n%s", diff)
	}
	wantStatuses := []*ratelimitv3.RateLimitResponse_DescriptorStatus{ // without numbers
		{Code: ratelimitv3.RateLimitResponse_OK}, {Code: ratelimitv3.RateLimitResponse_OVER_LIMIT},
	}
	if diff := cmp.Diff(wantStatuses, got.GetStatuses(), protocmp.Transform()); diff != "" {
		t.Errorf("statuses (-want +got):\n%s", diff)
	}
}

// overriding gives a descriptor a limit of its own.
func overriding(
	d *commonv3.RateLimitDescriptor, requests uint32, unit typev3.RateLimitUnit, multiplier *wrapperspb.UInt32Value,
) *commonv3.RateLimitDescriptor {
	d.Limit = &commonv3.RateLimitDescriptor_RateLimitOverride{
		RequestsPerUnit: requests, Unit: unit, UnitMultiplier: multiplier,
	}
	return d
}

func TestServer_HonoursOverrides(t *testing.T) {
	const day = 24 * time.Hour
	cases := []struct {
		name string
		in   *commonv3.RateLimitDescriptor
		want limit.Limit
		unit ratelimitv3.RateLimitResponse_RateLimit_Unit
	}{
		{
			"a bucket a minute", overriding(tailor("a"), 42, typev3.RateLimitUnit_MINUTE, nil),
			limit.NewTokenBucket(42*limit.Micro, limit.Rate{Micro: 42 * limit.Micro, Period: 60 * limit.Micro}),
			ratelimitv3.RateLimitResponse_RateLimit_MINUTE,
		},
		{
			"a bucket per half minute", overriding(tailor("a"), 5, typev3.RateLimitUnit_SECOND, wrapperspb.UInt32(30)),
			limit.NewTokenBucket(5*limit.Micro, limit.Rate{Micro: 5 * limit.Micro, Period: 30 * limit.Micro}),
			ratelimitv3.RateLimitResponse_RateLimit_SECOND,
		},
		{
			"a window a second", overriding(ingest("a"), 9, typev3.RateLimitUnit_SECOND, nil),
			limit.NewSlidingWindow(9, time.Second), ratelimitv3.RateLimitResponse_RateLimit_SECOND,
		},
		{
			"a window a day", overriding(ingest("a"), 9, typev3.RateLimitUnit_DAY, nil),
			limit.NewSlidingWindow(9, day), ratelimitv3.RateLimitResponse_RateLimit_DAY,
		},
		{
			"a month is 30 days", overriding(ingest("a"), 9, typev3.RateLimitUnit_MONTH, nil),
			limit.NewSlidingWindow(9, 30*day), ratelimitv3.RateLimitResponse_RateLimit_MONTH,
		},
		{
			"a year is 365 days", overriding(ingest("a"), 9, typev3.RateLimitUnit_YEAR, nil),
			limit.NewSlidingWindow(9, 365*day), ratelimitv3.RateLimitResponse_RateLimit_YEAR,
		},
		{
			"faster than a rate can be", overriding(tailor("a"), 4_294_000_000, typev3.RateLimitUnit_SECOND, nil),
			limit.NewTokenBucket(4_294_000_000*limit.Micro, limit.Rate{Micro: limit.MaxRate * limit.Micro, Period: limit.Micro}),
			ratelimitv3.RateLimitResponse_RateLimit_SECOND,
		},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			d := admitting()
			s := newServer(t, d, rls.Config{})
			if _, err := s.ShouldRateLimit(t.Context(), ask(tailor("a"), ingest("a"))); err != nil {
				t.Fatal(err)
			}
			keys := []string{d.asked[0].Key, d.asked[1].Key}
			got, err := s.ShouldRateLimit(t.Context(), ask(c.in))
			if err != nil {
				t.Fatal(err)
			}
			if d.asked[0].Limits[0] != c.want {
				t.Errorf("limit = %+v, want %+v", d.asked[0].Limits[0], c.want)
			}
			want := keys[0]
			if c.want.Algorithm == limit.SlidingWindow { // of another length than the policy's, so it is counted apart
				want = keys[1] + ":" + limit.FormatPeriod(c.want.Period)
			}
			if key := d.asked[0].Key; key != want {
				t.Errorf("bucket = %s, want %s", key, want)
			}
			shown := got.GetStatuses()[0].GetCurrentLimit()
			if shown.GetUnit() != c.unit || int64(shown.GetRequestsPerUnit()) != c.want.Tokens() {
				t.Errorf("current_limit = %v, want %d per %v", shown, c.want.Tokens(), c.unit)
			}
		})
	}
}

func TestServer_ShowsEveryWindowExactly(t *testing.T) {
	cases := []struct {
		name, limit string
		want        *ratelimitv3.RateLimitResponse_RateLimit
	}{
		{"a minute", "sliding_window: {limit: 7, window: 60s}", rateLimit(7, "MINUTE", 1)},
		{"90 seconds", "sliding_window: {limit: 7, window: 90s}", rateLimit(7, "SECOND", 90)},
		{"a week", "sliding_window: {limit: 7, window: 168h}", rateLimit(7, "WEEK", 1)},
		{"36 hours", "sliding_window: {limit: 7, window: 36h}", rateLimit(7, "HOUR", 36)},
		{"250 ms is no number of seconds", "sliding_window: {limit: 7, window: 250ms}", rateLimit(7, "UNKNOWN", 1)},
		{"a bucket that fills in 2 s", "token_bucket: {rate: 100/s, burst: 200}", rateLimit(200, "SECOND", 2)},
		{"a bucket that fills in 5/3 s", "token_bucket: {rate: 3/s, burst: 5}", rateLimit(5, "UNKNOWN", 1)},
		{"a bucket that fills in a billion years", "token_bucket: {rate: 1/year, burst: 1000000000}", rateLimit(1e9, "UNKNOWN", 1)},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			set := parsed(t, "domain: mesh\npolicies:\n  - endpoint_id: x\n    descriptor: [{key: k}]\n    "+c.limit+
				"\n    fail_mode: fail_closed\n    policy_version: 1\n")
			s, err := rls.New(set, admitting(), rls.Config{})
			if err != nil {
				t.Fatal(err)
			}
			got, err := s.ShouldRateLimit(t.Context(), ask(descriptor("k", "v")))
			if err != nil {
				t.Fatal(err)
			}
			c.want.Name = "x"
			if diff := cmp.Diff(c.want, got.GetStatuses()[0].GetCurrentLimit(), protocmp.Transform()); diff != "" {
				t.Errorf("current_limit (-want +got):\n%s", diff)
			}
		})
	}
}

func rateLimit(requests uint32, unit string, multiplier uint32) *ratelimitv3.RateLimitResponse_RateLimit {
	l := &ratelimitv3.RateLimitResponse_RateLimit{
		RequestsPerUnit: requests,
		Unit: ratelimitv3.RateLimitResponse_RateLimit_Unit(
			ratelimitv3.RateLimitResponse_RateLimit_Unit_value[unit]),
	}
	if multiplier > 1 {
		l.UnitMultiplier = wrapperspb.UInt32(multiplier)
	}
	return l
}

// A descriptor that no policy governs, but that brings a limit, is held to it.
func TestServer_AnOverrideNeedsNoPolicy(t *testing.T) {
	d := admitting()
	s := newServer(t, d, rls.Config{})
	hourly := func(values ...string) *commonv3.RateLimitDescriptor {
		return overriding(descriptor(values...), 5, typev3.RateLimitUnit_HOUR, nil)
	}
	in := ask(hourly("plan", "free", "user", "a"), hourly("plan", "free", "user", "b"), hourly("plan", "free", "user", "a"))
	got, err := s.ShouldRateLimit(t.Context(), in)
	if err != nil {
		t.Fatal(err)
	}
	if len(d.asked) != 2 || d.asked[0].Cost != 2 || d.asked[1].Cost != 1 {
		t.Fatalf("charges = %+v, want two buckets, of which the first is charged 2", d.asked)
	}
	for _, c := range d.asked {
		want := limit.Endpoint{
			Domain: "mesh", ID: policy.OverrideID, FailMode: limit.FailClosed, LimitNames: []string{policy.OverrideID},
		}
		if !cmp.Equal(*c.Endpoint, want) || c.Limits[0] != limit.NewSlidingWindow(5, time.Hour) {
			t.Errorf("charge = %+v of %+v, want 5 an hour of %+v", c, *c.Endpoint, want)
		}
	}
	if l := got.GetStatuses()[1].GetCurrentLimit(); l.GetRequestsPerUnit() != 5 || l.GetName() != policy.OverrideID {
		t.Errorf("current_limit = %v, want 5 an hour", l)
	}
	elsewhere := &ratelimitv3.RateLimitRequest{Domain: "elsewhere", Descriptors: in.GetDescriptors()[:1]}
	first := d.asked[0].Key
	if _, err := s.ShouldRateLimit(t.Context(), elsewhere); err != nil {
		t.Fatal(err)
	}
	if c := d.asked[0]; c.Endpoint.Domain != policy.OtherDomain || c.Key == first {
		t.Errorf("charge = %+v of %+v, want another bucket, of the domain %q", c, *c.Endpoint, policy.OtherDomain)
	}
	if n := s.Stats().Unmatched; n["mesh"]+n["other"] > 0 {
		t.Errorf("unmatched descriptors were counted: %v", n)
	}
}

// A client may be able to make two descriptors with different overrides name one bucket.
func TestServer_TheSmallerOfTwoOverridesHolds(t *testing.T) {
	const hour, minute = typev3.RateLimitUnit_HOUR, typev3.RateLimitUnit_MINUTE
	for name, in := range map[string]*ratelimitv3.RateLimitRequest{
		"second": ask(tailor("a"), overriding(tailor("a"), 5, hour, nil)),
		"first":  ask(overriding(tailor("a"), 5, hour, nil), tailor("a")),
		"slower": ask(overriding(tailor("a"), 5, minute, nil), overriding(tailor("a"), 5, hour, nil)),
	} {
		d := admitting()
		if _, err := newServer(t, d, rls.Config{}).ShouldRateLimit(t.Context(), in); err != nil {
			t.Fatal(err)
		}
		want := limit.NewTokenBucket(5*limit.Micro, limit.Rate{Micro: 5 * limit.Micro, Period: 3600 * limit.Micro})
		if len(d.asked) != 1 || d.asked[0].Limits[0] != want || d.asked[0].Cost != 2 {
			t.Errorf("%s: charges = %+v, want one of 2 to 5 an hour", name, d.asked)
		}
	}
}

// Envoy lets a request pass if it gets an error and failure_mode_deny is false, which is the default. What cannot be
// decided is therefore denied.
func TestServer_DeniesWhatCannotBeDecided(t *testing.T) {
	const secret = "s3cret-tenant"
	override := func(requests uint32, unit typev3.RateLimitUnit, multiplier *wrapperspb.UInt32Value) *commonv3.RateLimitDescriptor {
		return overriding(tailor(secret), requests, unit, multiplier)
	}
	second := typev3.RateLimitUnit_SECOND
	cases := []struct {
		name, fault string
		in          *ratelimitv3.RateLimitRequest
	}{
		{"nothing at all", "domain is empty", &ratelimitv3.RateLimitRequest{}},
		{"no request", "domain is empty", nil},
		{"no descriptors", "descriptors is empty", ask()},
		{"too many descriptors", "descriptors has more than 2048", ask(make([]*commonv3.RateLimitDescriptor, 2049)...)},
		{"an override without unit", "descriptors[0]: limit.unit", ask(override(1, 0, nil))},
		{"an override of an unknown unit", "descriptors[0]: limit.unit", ask(override(1, 77, nil))},
		{"a multiplier of 0", "descriptors[0]: limit.unit_multiplier", ask(override(1, second, wrapperspb.UInt32(0)))},
		{
			"two years", "descriptors[0]: limit.unit_multiplier",
			ask(override(1, typev3.RateLimitUnit_YEAR, wrapperspb.UInt32(2))),
		},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			d := admitting()
			s := newServer(t, d, rls.Config{})
			got, err := s.ShouldRateLimit(t.Context(), c.in)
			if err != nil || got.GetOverallCode() != ratelimitv3.RateLimitResponse_OVER_LIMIT {
				t.Fatalf("ShouldRateLimit() = %v, %v, want OVER_LIMIT", got, err)
			}
			metadata := got.GetDynamicMetadata().AsMap()
			text, _ := metadata["error"].(string)
			if !strings.HasPrefix(text, c.fault) || strings.Contains(text, secret) {
				t.Errorf("the error is %q, want it to begin with %q and not to have the value", text, c.fault)
			}
			delete(metadata, "error")
			want := map[string]any{
				"decision": "RATE_LIMITED", "cause": "invalid_request", "degraded": false, "denied_for": "invalid_request",
			}
			if diff := cmp.Diff(want, metadata); diff != "" {
				t.Errorf("metadata (-want +got):\n%s", diff)
			}
			if stats := s.Stats(); stats.Invalid != 1 || stats.LastInvalid != text {
				t.Errorf("stats = %+v, want one invalid request", stats)
			}
			if d.calls != 0 {
				t.Error("the decider was asked")
			}
		})
	}
}

// Nothing that a client can put into a request is too much: long values are hashed anyway, and Envoy Gateway makes
// requests with thousands of descriptors.
func TestServer_AcceptsWhatAClientCanSend(t *testing.T) {
	long := strings.Repeat("long", 20_000)
	crowded := descriptor(slices.Repeat([]string{"k", long[:100]}, 1000)...)
	for name, in := range map[string]*ratelimitv3.RateLimitRequest{
		"a long value":     ask(ingest(long), descriptor("k", long)),
		"a long key":       ask(ingest("a"), descriptor(long, "")),
		"no key":           ask(ingest("a"), descriptor("", "")),
		"many entries":     ask(ingest("a"), crowded),
		"many descriptors": ask(append(slices.Repeat([]*commonv3.RateLimitDescriptor{tailor(long[:500])}, 2047), ingest("a"))...),
	} {
		d := admitting()
		got, err := newServer(t, d, rls.Config{}).ShouldRateLimit(t.Context(), in)
		if err != nil || len(got.GetStatuses()) != len(in.GetDescriptors()) {
			t.Errorf("%s: %d statuses, %v, want %d", name, len(got.GetStatuses()), err, len(in.GetDescriptors()))
		}
		if d.calls != 1 {
			t.Errorf("%s: the decider was asked %d times, want once", name, d.calls)
		}
	}
}

// With more entries than any policy has, a descriptor must not be taken for a shorter one.
func TestServer_EntriesBeyondTheLargestPolicyCount(t *testing.T) {
	entries := strings.Repeat("{key: k}, ", policy.MaxEntries)
	set := parsed(t, "domain: mesh\npolicies:\n  - endpoint_id: x\n    descriptor: ["+entries+
		"]\n    token_bucket: {rate: 1/s}\n    fail_mode: fail_closed\n")
	s, err := rls.New(set, admitting(), rls.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for n, want := range map[int]string{policy.MaxEntries: "none", policy.MaxEntries + 1: "unmatched", 2000: "unmatched"} {
		got, err := s.ShouldRateLimit(t.Context(), ask(descriptor(slices.Repeat([]string{"k", "v"}, n)...)))
		if err != nil || got.GetDynamicMetadata().AsMap()["cause"] != want {
			t.Errorf("%d entries: %v, %v, want the cause %s", n, got, err, want)
		}
	}
}

func TestServer_IgnoresUnknownFields(t *testing.T) {
	raw, err := proto.Marshal(ask(tailor("acme")))
	if err != nil {
		t.Fatal(err)
	}
	raw = protowire.AppendBytes(protowire.AppendTag(raw, 1999, protowire.BytesType), []byte("from the future"))
	var in ratelimitv3.RateLimitRequest
	if err := proto.Unmarshal(raw, &in); err != nil {
		t.Fatal(err)
	}
	got, err := newServer(t, admitting(), rls.Config{}).ShouldRateLimit(t.Context(), &in)
	if err != nil || got.GetOverallCode() != ratelimitv3.RateLimitResponse_OK {
		t.Errorf("ShouldRateLimit() = %v, %v, want OK", got, err)
	}
}

func TestServer_IsSickWithoutPolicies(t *testing.T) {
	s, err := rls.New(fixed{}, admitting(), rls.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.ShouldRateLimit(t.Context(), ask(tailor("a"))); status.Code(err) != codes.Unavailable {
		t.Errorf("ShouldRateLimit() = %v, want UNAVAILABLE", err)
	}
}

// The memory of a request is used again by the next one: nothing of an earlier one may show.
func TestServer_KeepsRequestsApart(t *testing.T) {
	d := &decider{decide: func(charges []limit.Charge, results []limit.Result) failure.Decision {
		if charges[0].Cost == 3 {
			return failure.Decision{Reason: failure.RedisTimeout, Cause: failure.CauseDeadline, Allowed: true}
		}
		for i := range results {
			results[i] = limit.Result{Allowed: true, Remaining: 100 + charges[i].Cost, ResetAfter: time.Second}
		}
		return failure.Decision{Reason: failure.Allowed, Allowed: true}
	}}
	s := newServer(t, d, rls.Config{})
	var callers sync.WaitGroup
	for caller := range 8 {
		callers.Go(func() {
			for i := range 200 {
				hits := uint32(1 + (caller+i)%5)
				in := ask(tailor(fmt.Sprint(caller)), ingest(fmt.Sprint(i)))
				in.HitsAddend = hits
				got, err := s.ShouldRateLimit(context.Background(), in)
				if err != nil {
					t.Error(err)
					return
				}
				remaining, has := got.GetDynamicMetadata().AsMap()["remaining"]
				if degraded := hits == 3; degraded == has || has && remaining != float64(100+hits) {
					t.Errorf("%d hits: remaining = %v, %v", hits, remaining, has)
					return
				}
			}
		})
	}
	callers.Wait()
}

func headers(reason, retryAfter string) map[string]string {
	h := map[string]string{"x-ratelimit-decision": reason}
	if retryAfter != "" {
		h["retry-after"] = retryAfter
	}
	return h
}

func headersOf(r *ratelimitv3.RateLimitResponse) map[string]string {
	h := map[string]string{}
	for _, header := range r.GetResponseHeadersToAdd() {
		h[header.GetKey()] = header.GetValue()
	}
	return h
}
