package main

import (
	"context"
	"math"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// bucketBytes is the part of Go's memory limit that buckets may use, or 0 without a limit. The rest is for policies,
// connections and garbage.
func bucketBytes() int64 {
	limit := debug.SetMemoryLimit(-1)
	if limit == math.MaxInt64 {
		return 0
	}
	return limit / 3
}

// paceCollector lets garbage grow to four times the live heap, which saves a sixth of all CPU and mostly costs some ten
// megabytes. With many quotas or buckets in memory it would cost hundreds, so it goes down to Go's default then.
func paceCollector(ctx context.Context) {
	const garbage = 160 << 20 // bytes
	live, set := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}, 0
	for tick := time.Tick(time.Second); ; {
		metrics.Read(live)
		if percent := int(min(400, max(100, 100*garbage/(1+live[0].Value.Uint64())))); percent != set {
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
