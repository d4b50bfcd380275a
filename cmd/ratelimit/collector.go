package main

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/honestlimit/ratelimit/internal/server"
)

// The parts of Go's memory limit that buckets and calls in flight may use. The rest is for policies, connections and
// garbage. Both are rarely full together: calls pile up only in front of a Redis that works, and then the fallback
// limiter has few buckets.
func bucketBytes() int64 { return server.MemoryLimit() / 3 }
func callBytes() int64   { return server.MemoryLimit() / 8 * 5 }

// paceCollector lets garbage grow to four times the live heap, which saves a sixth of all CPU and mostly costs some ten
// megabytes. With many quotas or buckets in memory it would cost hundreds, so it goes down to Go's default then.
func paceCollector(ctx context.Context) {
	const garbage = 160 << 20 // bytes
	// Go applies the percentage to the stacks too, and each connection has three.
	samples, set := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}}, 0
	for tick := time.Tick(time.Second); ; {
		metrics.Read(samples)
		live := samples[0].Value.Uint64() + samples[1].Value.Uint64()
		if percent := int(min(400, max(100, 100*garbage/(1+live)))); percent != set {
			debug.SetGCPercent(percent)
			set = percent
		}
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
	}
}
