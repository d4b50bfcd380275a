package rls

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/proto"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// BenchmarkServer_TenRules measures a call of the generated filters from its bytes to those of the answer, without gRPC
// and Redis. Seven of ten policies apply, and they read four headers.
func BenchmarkServer_TenRules(b *testing.B) {
	const applying = 7
	headers := []string{"tenant", "user", "key", "org"}
	var file strings.Builder
	file.WriteString("domain: mesh\npolicies:")
	for i := range 10 {
		prefix := "/api"
		if i >= applying {
			prefix = "/other"
		}
		fmt.Fprintf(&file, `
  - endpoint_id: rule%d
    match: {path_prefix: %s}
    per: {%[3]s: {header: x-%[3]s}}
    fixed_window: {limit: 6000, window: 1min}
    fail_mode: fail_open`, i, prefix, headers[i%len(headers)])
	}
	set, err := policy.Parse("p.yaml", []byte(file.String()))
	if err != nil {
		b.Fatal(err)
	}
	store := new(allowingStore)
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{})
	if err != nil {
		b.Fatal(err)
	}
	s, err := New(oneSet{set}, guard, Config{})
	if err != nil {
		b.Fatal(err)
	}
	calls := make([]string, 100)
	for i := range calls {
		calls[i] = generatedCall(b, headers, strconv.Itoa(i))
	}

	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		r := s.newRequest()
		r.encoded = calls[i%len(calls)]
		if err := r.answer(b.Context()); err != nil {
			b.Fatal(err)
		}
		r.free()
	}
	if store.charges != applying*b.N {
		b.Errorf("%d calls have made %d charges, want %d each", b.N, store.charges, applying)
	}
}

// generatedCall returns the encoded call of the generated filters for a request that has a value in these headers.
func generatedCall(tb testing.TB, headers []string, value string) string {
	tb.Helper()
	entries := []*commonv3.RateLimitDescriptor_Entry{
		{Key: match.KeyRequest, Value: string(match.Late)},
		{Key: match.KeyGenerated, Value: "e7947fed42"},
		{Key: match.KeyMark, Value: match.MarkInMetadata},
		{Key: match.KeyMethod, Value: "GET"},
		{Key: match.KeyHost, Value: "api.test"},
		{Key: match.KeyPath, Value: "/api/items"},
		{Key: match.KeyClient, Value: "192.0.2.1"},
		{Key: match.UserAgent.Key(), Value: "curl/8.5.0"},
	}
	for _, name := range headers {
		entries = append(entries,
			&commonv3.RateLimitDescriptor_Entry{Key: "header.x-" + name, Value: value},
			&commonv3.RateLimitDescriptor_Entry{Key: "first.x-" + name, Value: value})
	}
	encoded, err := proto.Marshal(&ratelimitv3.RateLimitRequest{
		Domain: "mesh", Descriptors: []*commonv3.RateLimitDescriptor{{Entries: entries}},
	})
	if err != nil {
		tb.Fatal(err)
	}
	return string(encoded)
}

// allowingStore is a failure.Store that allows and counts every charge.
type allowingStore struct{ charges int }

func (s *allowingStore) Submit(c *failure.Call) {
	s.charges += len(c.Charges)
	for i := range c.Results {
		c.Results[i] = limit.Result{Allowed: true, Remaining: 5000}
	}
	c.Finish()
}
