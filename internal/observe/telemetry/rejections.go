package telemetry

import (
	"slices"
	"sync"
	"time"
)

// Rejections notices that the HTTP API keeps rejecting calls. It is safe for concurrent use.
type Rejections struct {
	read func() map[string]uint64

	mu      sync.Mutex
	counts  map[string]uint64
	streaks map[string]Streak
}

// NewRejections returns a Rejections of the counts by reason that read returns.
func NewRejections(read func() map[string]uint64) *Rejections {
	return &Rejections{read: read, streaks: map[string]Streak{}}
}

// Lasting returns the reasons whose counts keep rising. It must be called every few seconds.
func (r *Rejections) Lasting() (reasons []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, counts := time.Now(), r.read()
	for reason, count := range counts {
		if count > r.counts[reason] {
			r.streaks[reason] = r.streaks[reason].extended(now)
		}
		if r.streaks[reason].lasts(now) {
			reasons = append(reasons, reason)
		}
	}
	r.counts = counts
	slices.Sort(reasons)
	return reasons
}
