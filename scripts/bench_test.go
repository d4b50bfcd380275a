package scripts_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// What a decision costs Redis in CPU, by how many share a call and a bucket: system calls, finding the script and TIME
// are paid for each call, reading and writing for each bucket of it.
func BenchmarkDecide(b *testing.B) {
	server := labtest.NewServer(b, lab.Config{})
	client := server.Client()
	sha, err := client.ScriptLoad(b.Context(), scripts.Decide()).Result()
	if err != nil {
		b.Fatal(err)
	}
	bucket := limit.NewTokenBucket(1_000_000*limit.Micro, limit.Rate{Micro: limit.Micro, Period: limit.Micro})
	window := limit.NewSlidingWindow(1_000_000, time.Second)
	for _, c := range []struct {
		limit       limit.Limit
		keys, batch int
	}{
		{bucket, 1, 1},
		{bucket, 1, 8},
		{bucket, 10_000, 1},
		{bucket, 10_000, 8},
		{bucket, 10_000, 64},
		{window, 1, 8},
		{window, 10_000, 8},
		{limit.NewFixedWindow(1_000_000, time.Hour), 10_000, 32},
	} {
		b.Run(fmt.Sprintf("%v/keys=%d/batch=%d", c.limit.Algorithm, c.keys, c.batch), func(b *testing.B) {
			before, n := server.CPU(), 0
			for b.Loop() {
				requests := make([][]limit.Charge, c.batch)
				for i := range requests {
					n++
					key := fmt.Sprintf("%v:{hash-of-tenant-%06d}:e:1", c.limit.Algorithm, n%c.keys)
					requests[i] = []limit.Charge{charge(key, c.limit, 1)}
				}
				cmd := redis.NewStringCmd(b.Context(), decideArgs(sha, requests...)...)
				if err := client.Process(b.Context(), cmd); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64((server.CPU()-before).Nanoseconds())/float64(n), "redis-ns/decision")
		})
	}
}
