package telemetry_test

import (
	"fmt"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func namedBucket(id string) limit.Bucket {
	return limit.Bucket{
		Key: "rl:v1:{hash}:" + id, Limits: []limit.Limit{limit.None},
		Endpoint: &limit.Endpoint{Domain: "mesh", ID: id, LimitNames: []string{id}},
	}
}

func TestDecisions_CountEveryPolicyOfARequestOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, both, wide, tried := new(script), namedBucket("both"), namedBucket("wide"), namedBucket("tried")
		d := telemetry.NewDecisions(prometheus.NewRegistry(), zerolog.Nop(), s)
		d.Top = top.New(time.Now())
		d.Configure([]*limit.Endpoint{both.Endpoint, wide.Endpoint, tried.Endpoint})
		h := newHistory(d)
		go h.Run(t.Context())
		time.Sleep(time.Second)
		decide := func(as failure.Decision, charges []limit.Charge, room ...bool) {
			results := make([]limit.Result, len(charges))
			for i := range room {
				results[i].Allowed = room[i]
			}
			s.next = as
			execute(t.Context(), d, charges, results)
		}
		request := []limit.Charge{
			both.Acquire(1), both.Spend(1, 5, limit.IfAdmitted), wide.Spend(1, 1, limit.IfAdmitted), tried.Spend(1, 1, limit.IfAdmitted),
		}
		request[3].Shadow = true
		shadowed, limited := admitted, failure.Decision{Reason: failure.RateLimited}
		shadowed.ShadowReason, shadowed.ShadowGoverning = failure.RateLimited, 3
		decide(shadowed, request, true, true, true, false)
		decide(limited, request, false, true, true, true)
		decide(limited, request, false, false, true, true)
		decide(timedOut, request)
		decide(admitted, []limit.Charge{both.Release(1), wide.Report(100)}, true, true)
		time.Sleep(summary.Step)
		for id, want := range map[string]summary.Counts{
			"both":  {Requests: 4, Denied: 3, WithoutRedis: 1, Used: 5},
			"wide":  {Requests: 4, WithoutRedis: 1, Used: 101},
			"tried": {Requests: 4, Denied: 1, WithoutRedis: 1},
		} {
			if got := h.Recent().LastMinute("mesh", id); got != want {
				t.Errorf("%s has %+v, want %+v", id, got, want)
			}
		}
		var got []string
		for _, l := range d.Top.Report(time.Now(), 1).Lists {
			got = append(got, fmt.Sprintf("%s %s %d", l.EndpointID, l.Kind, l.Total))
		}
		if diff := cmp.Diff([]string{"both denied 2", "tried shadow_denied 1"}, got); diff != "" {
			t.Errorf("lists (-want +got):\n%s", diff)
		}
	})
}

// BenchmarkTop cycles through 200,000 keys, so that every request replaces a counter or a whole summary.
func BenchmarkTop(b *testing.B) {
	cpu := func() int64 {
		var usage syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
			b.Fatal(err)
		}
		return usage.Utime.Nano() + usage.Stime.Nano()
	}
	keys := make([]string, 200_000)
	for i := range keys {
		keys[i] = fmt.Sprintf("rl:v1:{%022d}:api:1", i)
	}
	for _, policies := range []int{1, 100, 20_000} {
		var endpoints []*limit.Endpoint
		for i := range policies {
			endpoints = append(endpoints, namedBucket(strconv.Itoa(i)).Endpoint)
		}
		d := telemetry.NewDecisions(prometheus.NewRegistry(), zerolog.Nop(), &script{failure.Decision{Reason: failure.RateLimited}})
		d.Configure(endpoints)
		for _, d.Top = range []*top.Tracker{nil, top.New(time.Now())} {
			b.Run(fmt.Sprintf("policies=%d/top=%v", policies, d.Top != nil), func(b *testing.B) {
				charges, results, before := []limit.Charge{{Op: limit.Spend, Cost: 1}}, []limit.Result{{}}, cpu()
				for i := 0; b.Loop(); i++ {
					charges[0].Key, charges[0].Endpoint = keys[i%len(keys)], endpoints[i%policies]
					execute(b.Context(), d, charges, results)
				}
				b.ReportMetric(float64(cpu()-before)/float64(b.N), "cpu-ns/op")
			})
		}
	}
}
