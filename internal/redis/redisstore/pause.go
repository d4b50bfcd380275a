package redisstore

import (
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// A token bucket takes back the unused tokens of a prefetch less what it has regained since then, because it cannot
// know whether it would have overflowed. Pauses between prefetches keep those losses from adding up.

// This process may lose 1/lossOfBurst of a token bucket's burst at once, and after that 1/lossOfRate of its rate.
const lossOfRate, lossOfBurst = 256, 64

// pause has the earliest time for the next prefetch.
type pause struct {
	key   string // the key that has lost tokens, or "" if several keys of this place have
	until time.Duration
}

func (p *place) isPaused(now time.Duration) bool {
	pause := p.pause.Load()
	return pause != nil && now < pause.until
}

// pauseForLoss stops prefetching until the bucket has regained the loss of a return many times over.
func (p *place) pauseForLoss(k *knownBucket, unused int64, now time.Duration) {
	// The losses are in time: how long the bucket needs to regain them.
	lost, allowed := time.Duration(0), time.Minute
	for _, l := range k.limits {
		if l.Algorithm == limit.TokenBucket {
			seconds := min(float64(unused)/l.PerSecond(), (now - k.asked).Seconds())
			lost, allowed = max(lost, time.Duration(seconds*float64(time.Second))), min(allowed, l.Window()/lossOfBurst)
		}
	}
	if lost == 0 {
		return
	}
	key, from := k.key, now-lossOfRate*allowed
	if before := p.pause.Load(); before != nil && before.until > from {
		from = before.until
		if before.key != key {
			key = ""
		}
	}
	p.pause.Store(&pause{key, from + lossOfRate*lost})
}

// resumeIfFull forgets the losses of a key if a result shows that its token buckets have regained them.
func (p *place) resumeIfFull(ch *limit.Charge, r *limit.Result) {
	pause := p.pause.Load()
	if pause == nil || pause.key != ch.Key || !r.Allowed || r.Skipped || ch.Op != limit.Spend {
		return
	}
	for _, l := range ch.Limits { // Remaining is the least that any of them has.
		if l.Algorithm == limit.TokenBucket && r.Remaining+ch.Cost < l.Tokens() {
			return
		}
	}
	p.pause.CompareAndSwap(pause, nil)
}
