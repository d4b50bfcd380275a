//go:build slow

package quotas_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	rlqsv3 "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

type quotaStream = rlqsv3.RateLimitQuotaService_StreamRateLimitQuotasServer

// scripted hands a stream to the test once Envoy has reported two buckets on it.
type scripted chan quotaStream

func (s scripted) StreamRateLimitQuotas(stream quotaStream) error {
	for seen := map[string]bool{}; len(seen) < 2; {
		reports, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, u := range reports.GetBucketQuotaUsages() {
			seen[u.GetBucketId().GetBucket()["tenant"]] = true
		}
	}
	s <- stream
	<-stream.Context().Done()
	return nil
}

func TestSimulatedEnvoy_AllowsWhatEnvoyAllows(t *testing.T) {
	t.Parallel()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server, streams := grpc.NewServer(), make(scripted, 1)
	rlqsv3.RegisterRateLimitQuotaServiceServer(server, streams)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	_, filter := example(t)
	e := startEnvoy(t, filter, listener.Addr().String())
	e.send("acme", 1)
	e.send("marker", 1)
	labtest.Eventually(t, "both buckets to be reported", func() bool { return len(streams) > 0 })
	stream, marker := <-streams, 1

	rules := []string{`"blanketRule": "DENY_ALL"`, `"blanketRule": "ALLOW_ALL"`}
	bucket := func(size, perFill, seconds int) string {
		return fmt.Sprintf(`"tokenBucket": {"maxTokens": %d, "tokensPerFill": %d, "fillInterval": "%ds"}`, size, perFill, seconds)
	}
	// Each message also toggles the marker bucket, which shows when Envoy has applied it.
	assign := func(strategy string) labtest.QuotaAssignment {
		const action = `{"bucketId": {"bucket": {"endpoint_id": "search", "tenant": %q}},
			"quotaAssignmentAction": {"assignmentTimeToLive": "3600s", "rateLimitStrategy": {%s}}}`
		marker = 1 - marker
		response := &rlqsv3.RateLimitQuotaResponse{}
		text := fmt.Appendf(nil, `{"bucketAction": [`+action+","+action+"]}", "acme", strategy, "marker", rules[marker])
		if err := protojson.Unmarshal(text, response); err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(response); err != nil {
			t.Fatal(err)
		}
		labtest.Eventually(t, "the assignment to apply", func() bool { return e.send("marker", 1) == marker })
		next := response.GetBucketAction()[0].GetQuotaAssignmentAction().GetRateLimitStrategy().GetTokenBucket()
		return labtest.QuotaAssignment{
			Size: next.GetMaxTokens(), PerFill: next.GetTokensPerFill().GetValue(), FillSeconds: next.GetFillInterval().GetSeconds(),
			AllowAll: strategy == rules[1], TTL: time.Hour,
		}
	}

	// These buckets refill too slowly for timing to matter.
	var simulated labtest.QuotaBucket
	random := rand.New(rand.NewPCG(34, 0))
	for step := range 150 {
		strategy := bucket([]int{2, 3, 7, 10, 40}[random.IntN(5)], 1+random.IntN(2), 86400)
		if step%6 == 0 {
			strategy = rules[random.IntN(2)]
		}
		simulated.Assign(assign(strategy), time.Now())
		n := random.IntN(3)
		if step%6 == 5 {
			n = 41
		}
		if got, want := simulated.Take(n, time.Now()), e.send("acme", n); got != want {
			t.Fatalf("step %d, %s: the simulation allows %d of %d requests, and Envoy %d", step, strategy, got, n, want)
		}
	}

	// Envoy starts to refill between two known times, so its count lies between those of two simulations.
	var earliest, latest labtest.QuotaBucket
	empty := assign(bucket(500, 1, 86400))
	before := time.Now()
	refilling := assign(bucket(500, 5*3600, 3600))
	for b, at := range map[*labtest.QuotaBucket]time.Time{&earliest: before, &latest: time.Now()} {
		b.Assign(empty, at)
		b.Take(500, at)
		b.Assign(refilling, at)
	}
	allowed, denied := 0, time.Time{}
	labtest.Eventually(t, "10 tokens to be refilled and used", func() bool {
		for denied = time.Now(); e.send("acme", 1) == 1; denied = time.Now() {
			allowed++
		}
		return allowed >= 10
	})
	if low, high := latest.Take(500, denied), earliest.Take(500, time.Now()); allowed < low || allowed > high {
		t.Errorf("Envoy allows %d requests, and the simulation %d to %d", allowed, low, high)
	}
}
