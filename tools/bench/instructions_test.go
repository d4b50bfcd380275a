package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	rls "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/test/kit"
)

// mostEnvoyInstructions is the bound for the generated filters, as a ratio to the peer's one descriptor.
const mostEnvoyInstructions = 1.3

// BenchmarkEnvoy_Instructions counts what Envoy's worker executes for an allowed request, which does not depend on what
// else the machine does. It fails if the generated filters have become more expensive than their bound.
func BenchmarkEnvoy_Instructions(b *testing.B) {
	ours := kit.Service(b, kit.Address(b), kit.TempFile(b, "policies.yaml", generatedOne.policies()), kit.Redis(b))
	at := addresses{
		edge: kit.Address(b), admin: kit.Address(b), service: ours.GRPC,
		backend: kit.Backend(b, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})),
	}
	run := &bench{dir: b.TempDir(), binary: kit.Binary(b)}
	generated, err := run.generate(b.Context(), generatedOne, at, kit.EnvoyTimeout.String())
	kit.Check(b, err)
	at.service = serveLikeThePeer(b)
	handWritten, err := run.edge(b.Context(), byHand, at)
	kit.Check(b, err)
	handWritten = strings.Replace(handWritten, "timeout: 1s", "timeout: "+kit.EnvoyTimeout.String(), 1)

	limited := func(client *http.Client) error { return generatedOne.sendCounted(b.Context(), client, at.edge) }
	mine, peer := countInstructions(b, generated, at, limited), countInstructions(b, handWritten, at, limited)
	b.ReportMetric(countInstructions(b, at.fill(edgeConfig), at, func(client *http.Client) error {
		return sendTo("http://"+at.edge)(b.Context(), client)
	}), "no-limit")
	b.ReportMetric(peer, "peer")
	b.ReportMetric(mine, "generated")
	b.ReportMetric(mine/peer, "ratio")
	b.ReportMetric(0, "ns/op")
	if mine/peer > mostEnvoyInstructions {
		b.Errorf("%.0f instructions against %.0f for the peer, want a ratio of %v at most", mine, peer, mostEnvoyInstructions)
	}
}

// countInstructions runs Envoy under callgrind, and returns the instructions of its worker for one request.
func countInstructions(b *testing.B, config string, at addresses, send func(*http.Client) error) float64 {
	const warmUp, requests = 20, 200
	out := filepath.Join(b.TempDir(), "out")
	envoy := kit.Start(b, lab.Command{Name: "envoy", Path: "valgrind", Args: []string{
		"--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--callgrind-out-file=" + out,
		kit.EnvoyBinary(b), "--disable-hot-restart", "--concurrency", "1", "--config-yaml", config,
	}})
	kit.AwaitReady(b, envoy, lab.HTTPOK("http://"+at.admin+"/ready"))
	tell := func(words ...string) {
		kit.Output(b, "vgdb", append([]string{fmt.Sprint("--pid=", envoy.PID())}, words...)...)
	}
	client := &http.Client{Transport: new(http.Transport)}
	tell("instrumentation", "on")
	for i := range warmUp + requests {
		if i == warmUp {
			tell("zero")
		}
		kit.Check(b, send(client))
	}
	tell("dump")
	client.CloseIdleConnections()
	tell("instrumentation", "off")
	kit.Check(b, envoy.Stop())
	threads, err := filepath.Glob(out + ".1-*")
	kit.Check(b, err)
	busiest := 0
	for _, path := range threads {
		dump, err := os.ReadFile(path)
		kit.Check(b, err)
		if total := regexp.MustCompile(`(?m)^totals: (\d+)`).FindSubmatch(dump); total != nil {
			n, _ := strconv.Atoi(string(total[1]))
			busiest = max(busiest, n)
		}
	}
	if busiest == 0 {
		b.Fatalf("callgrind has counted nothing in %v", threads)
	}
	return float64(busiest) / requests
}

// likeThePeer gives the answer of envoyproxy/ratelimit to an allowed request: one status, and no metadata.
type likeThePeer struct {
	rls.UnimplementedRateLimitServiceServer
}

func (likeThePeer) ShouldRateLimit(context.Context, *rls.RateLimitRequest) (*rls.RateLimitResponse, error) {
	return &rls.RateLimitResponse{
		OverallCode: rls.RateLimitResponse_OK,
		Statuses: []*rls.RateLimitResponse_DescriptorStatus{{
			Code: rls.RateLimitResponse_OK, LimitRemaining: 5999, DurationUntilReset: durationpb.New(30 * time.Second),
			CurrentLimit: &rls.RateLimitResponse_RateLimit{RequestsPerUnit: 6000, Unit: rls.RateLimitResponse_RateLimit_MINUTE},
		}},
	}, nil
}

// serveLikeThePeer returns the address. The server has gRPC's defaults, as the peer has, so it sends the same pings.
func serveLikeThePeer(b *testing.B) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	kit.Check(b, err)
	server := grpc.NewServer()
	rls.RegisterRateLimitServiceServer(server, likeThePeer{})
	go func() { _ = server.Serve(listener) }()
	b.Cleanup(server.Stop)
	return listener.Addr().String()
}
