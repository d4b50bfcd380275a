//go:build slow

package quotas_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	rlqsv3 "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/honestlimit/ratelimit/internal/api/rlqs"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// These benchmarks play one scene each, and report the figures of docs/internals/benchmarks.md.

func BenchmarkLatency(b *testing.B) {
	policies, filter := example(b, theLimit, "token_bucket: {rate: 1000000/s}")
	service := serve(b, policies, kit.Redis(b)).GRPC
	const asks = `- {name: ask, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit, domain: mesh,
    timeout: 1s, failure_mode_deny: true, rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: ratelimit}}},
    rate_limits: [{actions: [{generic_key: {descriptor_key: endpoint_id, descriptor_value: search}}, {request_headers: {header_name: x-tenant, descriptor_key: tenant}}]}]}}`
	envoys := []envoy{startEnvoy(b, "", service), startEnvoy(b, filter, service), startEnvoy(b, asks, service)}
	var took [3]float64
	for round := range 900 {
		start := time.Now()
		if envoys[round%3].send("acme", 50) != 50 {
			b.Fatal("requests are refused")
		}
		took[round%3] += time.Since(start).Seconds()
	}
	b.ReportMetric(took[1]/took[0], "quota/none")
	b.ReportMetric(took[2]/took[0], "question/none")
}

// threeEnvoys returns Envoys that know the tenant acme, and whose reports are spread over the interval.
func threeEnvoys(b *testing.B, edits ...string) (envoys []envoy, service *lab.Service, redis *labtest.Server) {
	policies, filter := example(b, edits...)
	redis = kit.Redis(b)
	service = serve(b, policies, redis)
	for tick := time.Tick(rlqs.Interval / 3); len(envoys) < 3; <-tick {
		envoys = append(envoys, startEnvoy(b, filter, service.GRPC))
		envoys[len(envoys)-1].send("acme", 1)
	}
	return envoys, service, redis
}

// offer sends so many requests a second to each Envoy, and returns how many were admitted in each second and on average.
func offer(envoys []envoy, seconds int, rates ...int) (admitted []int, mean float64) {
	const steps = 50
	admitted, start := make([]int, seconds), time.Now()
	for step := range seconds * steps {
		time.Sleep(time.Until(start.Add(time.Duration(step) * time.Second / steps)))
		for i, rate := range rates {
			n := envoys[i].send("acme", rate/steps)
			admitted[step/steps] += n
			mean += float64(n) / float64(seconds)
		}
	}
	return admitted, mean
}

func BenchmarkShares(b *testing.B) {
	for _, killed := range []string{"nothing", "service", "redis"} {
		b.Run("killed="+killed, func(b *testing.B) {
			envoys, service, redis := threeEnvoys(b, theLimit, "token_bucket: {rate: 300/s}")
			offer(envoys, 26, 400, 50, 0)
			seconds := 60
			switch killed {
			case "service":
				_ = service.Kill()
			case "redis":
				redis.Kill()
			default:
				seconds = 25
			}
			admitted, mean := offer(envoys, seconds, 0, 50, 400)
			b.Log(admitted)
			b.ReportMetric(mean, "admitted/s")
			b.ReportMetric(float64(slices.Max(admitted)), "most/s")
		})
	}
}

func BenchmarkLeases(b *testing.B) {
	envoys, _, _ := threeEnvoys(b, theLimit, "token_bucket: {rate: 10/min, burst: 10}")
	admitted, tick := make([]int, 40), time.Tick(time.Second)
	for range 180 {
		for i := range admitted {
			admitted[i] += envoys[rand.N(1+2*(i%2))].send(fmt.Sprint("tenant", i), 1)
		}
		<-tick
	}
	b.ReportMetric(float64(slices.Min(admitted)), "least/tenant")
	b.ReportMetric(float64(slices.Max(admitted)), "most/tenant")
}

// Clients stand for Envoys here. All have the same 1,000 tenants, and report requests of each.
func BenchmarkManyEnvoys(b *testing.B) {
	for _, kind := range [][2]string{{"shares", "$0"}, {"leases", "fixed_window: {limit: 10000000, window: 1d}"}} {
		b.Run(kind[0], func(b *testing.B) {
			policies, _ := example(b, theLimit, kind[1])
			service, running := serve(b, policies, kit.Redis(b)), 0
			var clients sync.WaitGroup
			b.Cleanup(clients.Wait)
			for _, envoys := range []int{200, 300} {
				for tick := time.Tick(rlqs.Interval / 100); running < envoys; running++ {
					clients.Go(func() { pretend(b, service.GRPC, 1000) })
					<-tick
				}
				time.Sleep(2 * rlqs.Interval)
				_, before, _ := load.ProcessTime(service.PID())
				reported := kit.Metrics(b, service.Admin).Sum("ratelimit_quota_requests_total", `result="admitted"`)
				time.Sleep(3 * rlqs.Interval)
				_, after, _ := load.ProcessTime(service.PID())
				reported = kit.Metrics(b, service.Admin).Sum("ratelimit_quota_requests_total", `result="admitted"`) - reported
				b.ReportMetric(float64(after-before)/float64(3*rlqs.Interval), fmt.Sprint("cores/", envoys))
				b.ReportMetric(kit.Metrics(b, service.Admin).Sum("process_resident_memory_bytes")/1e6, fmt.Sprint("MB/", envoys))
				b.ReportMetric(100*reported/float64(envoys*1000*3*4), fmt.Sprint("%read/", envoys))
			}
		})
	}
}

// Each client has its own connection and one bucket.
func BenchmarkMostStreams(b *testing.B) {
	policies, _ := example(b)
	service := labtest.NewService(b, lab.ServiceConfig{
		Policies: policies, Flags: []string{"--redis", kit.Redis(b).URL()},
		Env: []string{"GOMEMLIMIT=230MiB"}, // The service sets this under a limit of 256 MiB.
	})
	var clients sync.WaitGroup
	b.Cleanup(clients.Wait)
	for _, envoys := range []int{2500, 5000} {
		tick := time.Tick(rlqs.Interval / 2500)
		for range 2500 {
			clients.Go(func() { pretend(b, service.GRPC, 1) })
			<-tick
		}
		time.Sleep(4 * rlqs.Interval)
		b.ReportMetric(kit.Metrics(b, service.Admin).Sum("process_resident_memory_bytes")/(1<<20), fmt.Sprint("MiB/", envoys))
	}
	b.ReportMetric(float64(stats(b, service).Envoys), "streams")
}

// pretend reports four requests for each bucket on average, until the benchmark ends.
func pretend(b *testing.B, service string, buckets int) {
	conn, err := grpc.NewClient(service, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Error(err)
		return
	}
	defer conn.Close()
	stream, err := rlqsv3.NewRateLimitQuotaServiceClient(conn).StreamRateLimitQuotas(b.Context())
	if err != nil {
		b.Error(err)
		return
	}
	go func() {
		for err := error(nil); err == nil; {
			err = stream.RecvMsg(&emptypb.Empty{})
		}
	}()
	for tick, elapsed := time.Tick(rlqs.Interval), time.Duration(0); ; elapsed = rlqs.Interval {
		reports := &rlqsv3.RateLimitQuotaUsageReports{Domain: "mesh"}
		for i := range buckets {
			reports.BucketQuotaUsages = append(reports.BucketQuotaUsages, &rlqsv3.RateLimitQuotaUsageReports_BucketQuotaUsage{
				BucketId:    &rlqsv3.BucketId{Bucket: map[string]string{"endpoint_id": "search", "tenant": fmt.Sprint("tenant", i)}},
				TimeElapsed: durationpb.New(elapsed), NumRequestsAllowed: 1 + rand.Uint64N(7),
			})
		}
		if stream.Send(reports) != nil {
			return
		}
		<-tick
	}
}
