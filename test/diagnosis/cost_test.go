//go:build timed

package diagnosis

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"sync"
	"testing"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// signals matches the functions that gather the evidence, in requests and beside them.
const signals = `watchedCall|noteKeys|\(\*Keys\)|\(\*Tracker\)\.decided|\(\*Store\)\.inspect|LogProblems`

// BenchmarkSignals reports their share of the CPU profile of a busy replica with three policies.
func BenchmarkSignals(b *testing.B) {
	text := "domain: shop\npolicies:\n"
	for i := range 3 {
		text += fmt.Sprintf("- {endpoint_id: p%d, per: {t: {header: x-tenant}}, token_bucket: {rate: 100000/s}, fail_mode: fail_open}\n", i)
	}
	profiles := kit.Address(b)
	service := kit.Service(b, "", kit.TempFile(b, "shop.yaml", text), kit.Redis(b), "--pprof", profiles)
	conn, err := grpc.NewClient(service.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	kit.Check(b, err)
	defer conn.Close()
	var callers sync.WaitGroup
	b.Cleanup(callers.Wait)
	for tenant := range 64 {
		callers.Go(func() {
			call := &ratelimitv3.RateLimitRequest{Domain: "shop", Descriptors: []*commonv3.RateLimitDescriptor{{
				Entries: []*commonv3.RateLimitDescriptor_Entry{
					{Key: match.KeyRequest, Value: string(match.Late)},
					{Key: match.KeyMethod, Value: "GET"},
					{Key: match.KeyPath, Value: "/"},
					{Key: "header.x-tenant", Value: strconv.Itoa(tenant)},
					{Key: "first.x-tenant", Value: strconv.Itoa(tenant)},
				},
			}}}
			for err := error(nil); err == nil; {
				ctx, cancel := context.WithTimeout(b.Context(), kit.EnvoyTimeout)
				_, err = ratelimitv3.NewRateLimitServiceClient(conn).ShouldRateLimit(ctx, call)
				cancel()
			}
		})
	}
	b.Setenv("PPROF_TMPDIR", b.TempDir())
	for b.Loop() {
		top := kit.Output(b, "go", "tool", "pprof", "-top", "-nodefraction=0", "-focus", signals, "-seconds", "25",
			"http://"+profiles+"/debug/pprof/profile")
		share, err := strconv.ParseFloat(regexp.MustCompile(`accounting for \S+, ([\d.]+)%`).FindStringSubmatch(top)[1], 64)
		kit.Check(b, err)
		if b.ReportMetric(share, "%CPU"); share > 1 {
			b.Errorf("the signals cost more than 1 %%:\n%s", top)
		}
	}
	if kit.Metrics(b, service.Admin).Sum("ratelimit_policy_tokens_total") == 0 {
		b.Error("no call was charged")
	}
}
