package rls

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The tests of this file compare the messages that are read and written by hand with those of the generated code.

// parseByHand reads a request as a Server does.
func parseByHand(raw []byte) (domain string, all []evaluator.Hits, err error) {
	r := &request{encoded: string(raw)}
	if err := r.parse(); err != nil {
		return "", nil, err
	}
	for i := range r.Len() {
		d, err := r.At(i)
		if err != nil {
			return "", nil, err
		}
		d.Entries = slices.Clone(d.Entries)
		all = append(all, d)
	}
	return r.domain, all, nil
}

// parseGenerated reads a valid request by the generated code.
func parseGenerated(in *ratelimitv3.RateLimitRequest) (all []evaluator.Hits) {
	for _, d := range in.GetDescriptors() {
		hits := uint64(max(in.GetHitsAddend(), 1))
		if d.GetHitsAddend() != nil {
			hits = d.GetHitsAddend().GetValue()
		}
		p := evaluator.Hits{Addend: hits, Negative: d.GetIsNegativeHits()}
		if o := d.GetLimit(); o != nil {
			p.Override = (&override{
				set: true, requests: o.GetRequestsPerUnit(), unit: o.GetUnit(),
				hasMultiplier: o.GetUnitMultiplier() != nil, multiplier: uint64(o.GetUnitMultiplier().GetValue()),
			}).decoded()
		}
		for _, e := range d.GetEntries()[:min(len(d.GetEntries()), policy.MaxEntries+1)] {
			p.Entries = append(p.Entries, policy.Entry{Key: e.GetKey(), Value: e.GetValue()})
		}
		all = append(all, p)
	}
	return all
}

// isValid tells whether a request can be decided.
func isValid(in *ratelimitv3.RateLimitRequest) bool {
	n := len(in.GetDescriptors())
	return in.GetDomain() != "" && n > 0 && n <= maxDescriptors
}

func FuzzRequest_ParsesLikeGeneratedCode(f *testing.F) {
	for _, in := range requests() {
		raw, err := proto.Marshal(in)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
		f.Add(append(raw, raw...))                                     // fields twice: lists grow, messages merge, the last number counts
		for _, number := range []uint64{1<<29 - 1, 1 << 29, 1 << 31} { // the largest field number is 2^29-1
			f.Add(protowire.AppendVarint(protowire.AppendVarint(slices.Clone(raw), number<<3), 0))
		}
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		domain, got, err := parseByHand(raw)
		in := &ratelimitv3.RateLimitRequest{}
		if broken := proto.Unmarshal(raw, in); broken != nil {
			if err == nil && !strings.Contains(broken.Error(), "UTF-8") { // Envoy sends header values as they come
				t.Fatalf("%x parses, but generated code says: %v", raw, broken)
			}
			return
		}
		if (err == nil) != isValid(in) {
			t.Fatalf("%x parses with the error %v, but is %v", raw, err, in)
		}
		if err != nil {
			return
		}
		diff := cmp.Diff(parseGenerated(in), got, cmp.Comparer(func(a, b error) bool { return fmt.Sprint(a) == fmt.Sprint(b) }), cmpopts.EquateEmpty())
		if diff != "" || domain != in.GetDomain() {
			t.Fatalf("%x parses otherwise than by generated code (-generated +by hand):\n%s", raw, diff)
		}
	})
}

func requests() []*ratelimitv3.RateLimitRequest {
	entry := &commonv3.RateLimitDescriptor_Entry{Key: "tenant", Value: "acme"}
	overriding := func(unit typev3.RateLimitUnit, multiplier *wrapperspb.UInt32Value) *commonv3.RateLimitDescriptor {
		return &commonv3.RateLimitDescriptor{
			Entries: []*commonv3.RateLimitDescriptor_Entry{entry, {Key: "x"}},
			Limit: &commonv3.RateLimitDescriptor_RateLimitOverride{
				RequestsPerUnit: 7, Unit: unit, UnitMultiplier: multiplier,
			},
		}
	}
	ask := func(descriptors ...*commonv3.RateLimitDescriptor) *ratelimitv3.RateLimitRequest {
		return &ratelimitv3.RateLimitRequest{Domain: "mesh", Descriptors: descriptors, HitsAddend: 3}
	}
	return []*ratelimitv3.RateLimitRequest{
		{},
		{Domain: "mesh"},
		ask(&commonv3.RateLimitDescriptor{}),
		ask(overriding(typev3.RateLimitUnit_DAY, nil), overriding(typev3.RateLimitUnit_HOUR, wrapperspb.UInt32(3))),
		ask(overriding(typev3.RateLimitUnit_UNKNOWN, nil)), ask(overriding(typev3.RateLimitUnit_DAY, wrapperspb.UInt32(0))),
		ask(&commonv3.RateLimitDescriptor{IsNegativeHits: true}),
		ask(&commonv3.RateLimitDescriptor{HitsAddend: wrapperspb.UInt64(0)}),
		ask(&commonv3.RateLimitDescriptor{HitsAddend: wrapperspb.UInt64(1 << 40)}),
		ask(make([]*commonv3.RateLimitDescriptor, maxDescriptors+1)...),
		ask(&commonv3.RateLimitDescriptor{Entries: []*commonv3.RateLimitDescriptor_Entry{{Value: "no key"}}}),
		ask(&commonv3.RateLimitDescriptor{Entries: make([]*commonv3.RateLimitDescriptor_Entry, policy.MaxEntries+2)}),
	}
}

// Every answer, in every form that a decision can take, decodes to what the generated code would have sent.
func TestRequest_RespondsLikeGeneratedCode(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	s := &Server{}
	s.requests.New = func() any { return &request{server: s} }
	limits := []limit.Limit{
		limit.NewSlidingWindow(10, 90*time.Second), limit.NewSlidingWindow(1, time.Millisecond),
		limit.NewTokenBucket(limit.MaxTokens*limit.Micro, limit.Rate{Micro: limit.Micro, Period: limit.MaxPeriod}),
		limit.NewSlidingWindow(5, 24*time.Hour),
	}
	somePolicy := func() *policy.Policy {
		return &policy.Policy{Endpoint: limit.Endpoint{ID: strings.Repeat("e", 1+random.IntN(200))}, Version: random.Uint32()}
	}
	someUsage := func() evaluator.Usage {
		if random.IntN(3) == 0 {
			return evaluator.Usage{}
		}
		return evaluator.Usage{
			Limit: &limits[random.IntN(len(limits))], Name: somePolicy().Endpoint.ID, Public: random.IntN(5) > 0,
			Remaining: random.Int64N(1 << random.IntN(40)), Reset: time.Duration(random.Int64N(1 << random.IntN(60))),
		}
	}
	for range 1000 {
		r := s.newRequest()
		v := &evaluator.Verdict{Decision: failure.Decision{
			Reason:  failure.Reasons[random.IntN(len(failure.Reasons))],
			Cause:   failure.Causes()[random.IntN(len(failure.Causes()))],
			Allowed: random.IntN(2) == 0, RetryAfter: time.Duration(random.IntN(3)) * 1500 * time.Millisecond,
		}}
		v.Denial.Wait = v.Decision.RetryAfter
		for range 1 + random.IntN(5) {
			v.Statuses = append(v.Statuses, evaluator.Status{Denied: random.IntN(2) == 0, Usage: someUsage()})
		}
		if random.IntN(4) > 0 {
			v.Policy, v.Usage = somePolicy(), someUsage()
			if random.IntN(3) == 0 {
				v.Decision.ShadowReason, v.ShadowPolicy = failure.FailClosed, somePolicy()
			}
		}
		r.respond(v)
		got := &ratelimitv3.RateLimitResponse{}
		if err := proto.Unmarshal(r.response, got); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(generated(v), got, protocmp.Transform()); diff != "" {
			t.Fatalf("the answer to %+v differs (-generated +by hand):\n%s", v, diff)
		}
		r.free()
	}
}

// generated is the answer to v.
func generated(v *evaluator.Verdict) *ratelimitv3.RateLimitResponse {
	d := v.Decision
	fields := map[string]any{
		metadataDecision: d.Reason.String(), metadataCause: d.Cause.String(), metadataDegraded: d.Degraded(),
	}
	if v.Policy != nil {
		fields[metadataEndpoint], fields[metadataVersion] = v.Policy.Endpoint.ID, v.Policy.Version
		if v.Usage.Limit != nil {
			fields[metadataRemaining], fields[metadataLimit] = v.Usage.Remaining, v.Usage.Name
		}
	}
	if d.ShadowReason != 0 {
		fields[metadataShadow] = d.ShadowReason.String()
		fields[metadataShadowID] = v.ShadowPolicy.Endpoint.ID
	}
	metadata, err := structpb.NewStruct(fields)
	if err != nil {
		panic(err)
	}
	out := &ratelimitv3.RateLimitResponse{
		OverallCode: ratelimitv3.RateLimitResponse_OK, DynamicMetadata: metadata,
	}
	for _, in := range v.Statuses {
		out.Statuses = append(out.Statuses, generatedStatus(in, v.Decision))
	}
	if d.Answer() == failure.OK {
		return out
	}
	out.OverallCode = ratelimitv3.RateLimitResponse_OVER_LIMIT
	out.ResponseHeadersToAdd = []*corev3.HeaderValue{{Key: headerDecision, Value: d.Reason.String()}}
	if d.RetryAfter > 0 {
		out.ResponseHeadersToAdd = append(out.ResponseHeadersToAdd, &corev3.HeaderValue{
			Key: headerRetryAfter, Value: strconv.FormatInt(ceilSeconds(d.RetryAfter), 10),
		})
	}
	return out
}

func generatedStatus(s evaluator.Status, d failure.Decision) *ratelimitv3.RateLimitResponse_DescriptorStatus {
	st := &ratelimitv3.RateLimitResponse_DescriptorStatus{Code: ratelimitv3.RateLimitResponse_OK}
	if s.Denied {
		st.Code = ratelimitv3.RateLimitResponse_OVER_LIMIT
	}
	if s.Usage.Public {
		st.CurrentLimit = generatedLimit(s.Usage.Limit, s.Usage.Name)
		st.LimitRemaining = uint32(min(s.Usage.Remaining, math.MaxUint32))
		st.DurationUntilReset = &durationpb.Duration{Seconds: ceilSeconds(s.Usage.Reset)}
	} else if s.Denied && d.Reason == failure.EmergencyLocalLimit && d.RetryAfter > 0 {
		st.DurationUntilReset = &durationpb.Duration{Seconds: ceilSeconds(d.RetryAfter)}
	}
	return st
}

// generatedLimit knows the limits of the test.
func generatedLimit(l *limit.Limit, name string) *ratelimitv3.RateLimitResponse_RateLimit {
	shown := &ratelimitv3.RateLimitResponse_RateLimit{Name: name, RequestsPerUnit: uint32(l.Tokens())}
	switch l.Window() {
	case 90 * time.Second:
		shown.Unit, shown.UnitMultiplier = ratelimitv3.RateLimitResponse_RateLimit_SECOND, wrapperspb.UInt32(90)
	case 24 * time.Hour:
		shown.Unit = ratelimitv3.RateLimitResponse_RateLimit_DAY
	default: // no unit says it
	}
	return shown
}

// oneSet is a source of policies that never change.
type oneSet struct{ set *policy.Set }

func (o oneSet) Current() *policy.Set { return o.set }

// admitAll is an executor.
type admitAll struct{}

func (admitAll) Execute(_ context.Context, p *failure.Plan) failure.Decision {
	for _, op := range p.Operations {
		op.Result = limit.Result{Allowed: true, Remaining: 5}
	}
	return failure.Decision{Reason: failure.Allowed, Allowed: true}
}

// overGRPC returns a function that has in decided the way a gRPC server does it, without gRPC.
func overGRPC(tb testing.TB, in *ratelimitv3.RateLimitRequest) func() {
	tb.Helper()
	set, err := policy.Parse("p.yaml", []byte(`
domain: mesh
policies:
  - endpoint_id: e
    descriptor: [{key: endpoint_id, value: e}, {key: tenant}]
    token_bucket: {rate: 1/s, burst: 10}
    fail_mode: fail_closed
`))
	if err != nil {
		tb.Fatal(err)
	}
	s, err := New(oneSet{set}, admitAll{}, Config{})
	if err != nil {
		tb.Fatal(err)
	}
	raw, err := proto.Marshal(in)
	if err != nil {
		tb.Fatal(err)
	}
	data, c := mem.BufferSlice{mem.SliceBuffer(raw)}, codec{encoding.GetCodecV2(grpcproto.Name)}
	ctx := context.Background()
	return func() {
		decode := func(v any) error { return c.Unmarshal(data, v) }
		out, err := shouldRateLimit(s, ctx, decode, nil)
		if err != nil {
			tb.Fatal(err)
		}
		if _, err := c.Marshal(out); err != nil {
			tb.Fatal(err)
		}
	}
}

// manyTenants is a request with n descriptors that charge as many buckets.
func manyTenants(n int) *ratelimitv3.RateLimitRequest {
	in := &ratelimitv3.RateLimitRequest{Domain: "mesh"}
	for i := range n {
		in.Descriptors = append(in.Descriptors, &commonv3.RateLimitDescriptor{
			Entries: []*commonv3.RateLimitDescriptor_Entry{
				{Key: "endpoint_id", Value: "e"}, {Key: "tenant", Value: strconv.Itoa(i)},
			},
		})
	}
	return in
}

func BenchmarkServer_Wire(b *testing.B) {
	for name, n := range map[string]int{"descriptors=1": 1, "descriptors=2048": maxDescriptors} {
		b.Run(name, func(b *testing.B) {
			decide := overGRPC(b, manyTenants(n))
			b.ReportAllocs()
			for b.Loop() {
				decide()
			}
		})
	}
}
