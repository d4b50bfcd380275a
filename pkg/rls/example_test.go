package rls_test

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

const examplePolicies = `
domain: mesh
policies:
  - endpoint_id: resumint.tailor
    descriptor: [{key: endpoint_id, value: resumint.tailor}, {key: tenant}]
    token_bucket: {rate: 100/s, burst: 200}
    fail_mode: fail_open
`

// static has policies that never change. A policy.Source reloads them from files.
type static struct{ set *policy.Set }

func (s static) Current() *policy.Set { return s.set }

func ExampleNew() {
	set, err := policy.Parse("mesh.yaml", []byte(examplePolicies))
	if err != nil {
		panic(err)
	}
	store, err := memstore.New(memstore.Config{})
	if err != nil {
		panic(err)
	}
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{})
	if err != nil {
		panic(err)
	}
	service, err := rls.New(static{set}, guard, rls.Config{})
	if err != nil {
		panic(err)
	}

	// A real service is reached over gRPC, behind a RecoveryInterceptor.
	recovery := &rls.RecoveryInterceptor{}
	server := grpc.NewServer(
		rls.ServerCodec(), grpc.UnaryInterceptor(recovery.Unary), grpc.StreamInterceptor(recovery.Stream),
	)
	rls.Register(server, service)

	answer, err := service.ShouldRateLimit(context.Background(), &ratelimitv3.RateLimitRequest{
		Domain: "mesh",
		Descriptors: []*commonv3.RateLimitDescriptor{{Entries: []*commonv3.RateLimitDescriptor_Entry{
			{Key: "endpoint_id", Value: "resumint.tailor"}, {Key: "tenant", Value: "acme"},
		}}},
	})
	if err != nil {
		panic(err)
	}
	fmt.Println(answer.GetOverallCode(), answer.GetStatuses()[0].GetLimitRemaining(), "left")
	// Output: OK 199 left
}
