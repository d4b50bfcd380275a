//go:build slow

package quotas_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	rlqsv3 "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// reportMinute reports the requests of acme in a minute on a new stream, and waits for an assignment. The function that
// it returns reports that there were no more.
func reportMinute(t *testing.T, s *lab.Service, allowed uint64) func() {
	t.Helper()
	conn, err := grpc.NewClient(s.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	kit.Check(t, err)
	t.Cleanup(func() { conn.Close() })
	stream, err := rlqsv3.NewRateLimitQuotaServiceClient(conn).StreamRateLimitQuotas(t.Context())
	kit.Check(t, err)
	report := func(allowed uint64, elapsed time.Duration) {
		kit.Check(t, stream.Send(&rlqsv3.RateLimitQuotaUsageReports{
			Domain: "mesh", BucketQuotaUsages: []*rlqsv3.RateLimitQuotaUsageReports_BucketQuotaUsage{{
				BucketId:           &rlqsv3.BucketId{Bucket: map[string]string{"tenant": "acme"}},
				NumRequestsAllowed: allowed, TimeElapsed: durationpb.New(elapsed),
			}},
		}))
	}
	report(allowed, time.Minute)
	_, err = stream.Recv()
	kit.Check(t, err)
	return func() { report(0, time.Second) }
}

// The test reports in place of Envoy, which would need a real minute to allow so many requests at half the rate.
func TestOutage_LeavesNoDebtInTheRateThatChecksShare(t *testing.T) {
	t.Parallel()
	const (
		policies = `{domain: mesh, policies: [{endpoint_id: search, descriptor: [{key: tenant}], fail_mode: fail_open,
			limits: [{token_bucket: {rate: 1/s, burst: 4}}, {sliding_window: {limit: 5000, window: 30d}}]}]}`
		acme = `{"domain": "mesh", "descriptors": [{"entries": [{"key": "tenant", "value": "acme"}]}]}`
	)
	for replicas := 1; replicas <= 2; replicas++ {
		t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			t.Parallel()
			redis, apis := kit.Redis(t), kit.Addresses(t, replicas)
			redis.Kill()
			var reports []func()
			for _, api := range apis {
				s := labtest.NewService(t, lab.ServiceConfig{
					Policies: policies, Flags: []string{"--redis", redis.URL(), kit.Budget(kit.RedisTimeout), "--http", api},
				})
				reports = append(reports, reportMinute(t, s, uint64(30/replicas)))
			}
			call := func(api, operation string, answer any) int {
				r, err := http.Post("http://"+api+"/v1/"+operation, "application/json", strings.NewReader(acme))
				kit.Check(t, err)
				defer r.Body.Close()
				kit.Check(t, json.NewDecoder(r.Body).Decode(answer))
				return r.StatusCode
			}
			redis.Restart()
			var reportedAt time.Time
			// Each replica forgives one request.
			labtest.Eventually(t, "the monthly limit is charged", func() bool {
				if time.Since(reportedAt) > time.Second {
					for _, report := range reports {
						report()
					}
					reportedAt = time.Now()
				}
				var read struct{ Descriptors []usage.Descriptor }
				if call(apis[0], "usage", &read) != http.StatusOK {
					return false
				}
				rate, monthly := read.Descriptors[0].Policies[0].Limits[0], read.Descriptors[0].Policies[0].Limits[1]
				if rate.Remaining < rate.Limit || monthly.Remaining < 5000-30 {
					t.Fatalf("the rate has %+v, and the monthly limit %+v", rate, monthly)
				}
				return monthly.Remaining <= int64(5000-30+replicas)
			})
			if code := call(apis[0], "check", new(any)); code != http.StatusOK {
				t.Errorf("a check gets %d", code)
			}
		})
	}
}
