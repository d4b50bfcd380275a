package telemetry

import (
	"cmp"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Slots whose release was lost lock one client out, while the numbers of its policy look healthy. So this file follows
// single buckets of concurrency limits, from a denial until they have room again.

const (
	// fullBucketPlaces is how many buckets are followed at most.
	fullBucketPlaces = 1024
	// forgetFullAfter is how long a bucket is followed after its last denial.
	forgetFullAfter = time.Minute
)

// FullBucket is a bucket of a concurrency limit that has had no slot for any of its recent requests at this replica.
type FullBucket struct {
	Domain, EndpointID string
	// Key is the Redis key without --key-prefix. It has hashes, but no identity.
	Key string
	// FirstDenial and LastDenial have no allowed request between them.
	FirstDenial, LastDenial time.Time
	// OldestSlot is when that slot was taken, by the clock of this replica.
	OldestSlot time.Time
}

func (b *FullBucket) isCurrent(now time.Time) bool { return now.Sub(b.LastDenial) < forgetFullAfter }

// fullBuckets is a hash table of a fixed size. A bucket keeps its place while it is current, so that a flood of other
// keys cannot displace it. The zero value is usable.
type fullBuckets [fullBucketPlaces]fullPlace

type fullPlace struct {
	// hash is that of the bucket's key, so that allowed requests of other buckets need no lock.
	hash   atomic.Uint64
	mu     sync.Mutex
	bucket FullBucket
}

// count notes the result of an operation on a slot.
func (f *fullBuckets) count(now time.Time, op *failure.Operation, decided failure.Decision) {
	if op.Op != limit.Acquire || op.Shadow || decided.Cause != failure.CauseNone || op.Result.Skipped {
		return
	}
	hash := maphash.String(valueSeed, op.Key)
	p := &f[hash%fullBucketPlaces]
	switch {
	case op.Result.Allowed && p.hash.Load() == hash:
		p.forget(hash)
	case !decided.Allowed && op.Result.SlotAge > 0:
		p.noteDenial(now, hash, op)
	}
}

func (p *fullPlace) forget(hash uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hash.CompareAndSwap(hash, 0) {
		p.bucket = FullBucket{}
	}
}

func (p *fullPlace) noteDenial(now time.Time, hash uint64, op *failure.Operation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.bucket.isCurrent(now) {
		p.hash.Store(hash)
		p.bucket = FullBucket{Domain: op.Endpoint.Domain, EndpointID: op.Endpoint.ID, Key: op.Key, FirstDenial: now}
	}
	if p.hash.Load() == hash {
		p.bucket.LastDenial, p.bucket.OldestSlot = now, now.Add(-op.Result.SlotAge)
	}
}

// FullBuckets returns the buckets of the current policies that deny for lack of slots, by key.
func (d *Denials) FullBuckets() (all []FullBucket) {
	now, endpoints := time.Now(), *d.decisions.endpoints.Load()
	for i := range d.decisions.full {
		p := &d.decisions.full[i]
		p.mu.Lock()
		b := p.bucket
		p.mu.Unlock()
		if _, isConfigured := endpoints[endpointName{b.Domain, b.EndpointID}]; isConfigured && b.isCurrent(now) {
			all = append(all, b)
		}
	}
	slices.SortFunc(all, func(a, b FullBucket) int { return cmp.Compare(a.Key, b.Key) })
	return all
}
