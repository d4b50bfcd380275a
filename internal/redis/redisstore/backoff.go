package redisstore

import (
	"context"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// backoff spaces the dials of all workers to an address that does not work. Each address has a state of its own, so
// that another one is tried at once.
type backoff struct {
	min, max time.Duration

	mu       sync.Mutex
	bad      map[string]*addressState
	retryNow chan struct{} // closed when an address works again
}

// addressState is the past of one address.
type addressState struct {
	failures    int
	lastFailure time.Time
	next        time.Time // no dial before
}

func newBackoff(lowest, highest time.Duration) *backoff {
	return &backoff{min: lowest, max: highest, bad: map[string]*addressState{}, retryNow: make(chan struct{})}
}

// wait returns when the address may be dialed, or ctx ends. It tells whether that took time.
func (b *backoff) wait(ctx context.Context, address string) bool {
	delay, retryNow := b.reserve(address)
	if delay <= 0 {
		return false
	}
	select {
	case <-time.After(delay):
	case <-retryNow:
	case <-ctx.Done():
	}
	return true
}

// reserve gives each caller a time of its own.
func (b *backoff) reserve(address string) (delay time.Duration, retryNow <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	a := b.bad[address]
	if a == nil {
		return 0, b.retryNow
	}
	now := time.Now()
	at := now
	if a.next.After(now) {
		at = a.next
	}
	a.next = at.Add(b.pause(a.failures))
	return at.Sub(now), b.retryNow
}

// failed tells that a connection could not be opened, or broke at once.
func (b *backoff) failed(address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.noteFailure(address, time.Now())
}

func (b *backoff) noteFailure(address string, now time.Time) {
	a := b.bad[address]
	if a == nil {
		a = &addressState{}
		b.bad[address] = a
	}
	a.failures, a.lastFailure = a.failures+1, now
	if next := now.Add(b.pause(a.failures)); next.After(a.next) {
		a.next = next
	}
}

// connected tells that a connection was opened, so that the others need not wait. Earlier failures are not forgotten
// yet, because the connection may break at once.
func (b *backoff) connected(address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if a := b.bad[address]; a != nil {
		a.next = time.Time{}
	}
	close(b.retryNow)
	b.retryNow = make(chan struct{})
}

// lost tells that a connection broke after it had been in use for lived. The time since the last failure counts too,
// because a long pause shortens the life of the next connection, and would otherwise cause another long pause.
func (b *backoff) lost(address string, lived time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, a := time.Now(), b.bad[address]
	if lived >= b.max || (a != nil && now.Sub(a.lastFailure) >= b.max) {
		delete(b.bad, address)
		return
	}
	b.noteFailure(address, now)
}

// pause doubles with every failure.
func (b *backoff) pause(failures int) time.Duration {
	d := b.max
	if doublings := failures - 1; doublings < 32 && b.min<<doublings < b.max {
		d = b.min << max(0, doublings)
	}
	return redisconn.Jitter(d)
}
