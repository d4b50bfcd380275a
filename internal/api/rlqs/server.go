// Package rlqs implements Envoy's Rate Limit Quota Service: Envoy decides by itself, with a part of a limit that it is
// assigned, and reports what it did.
//
//	server.go   the server, and its way to the store
//	stream.go   one Envoy: its buckets, their bounds, and what it has to be told
//	bucket.go   one bucket of a policy, for all Envoys of this replica
//	divide.go   how a limit is divided into leases
//	shares.go   how a limit is divided into rates
//	lease.go    leases: from the store, and from the fallback limiter
//	deposit.go  how a lease passes from one stream to the next
//	wire.go     the messages, in the forms that Envoy follows
//	stats.go    what people and metrics see
//
// No request waits for anything here, so a bucket stays locked while the store is asked about it. The lock of a bucket
// is taken before that of a stream or of the server, and those two are never held while anything waits.
package rlqs

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// maxCalls is how many calls wait for the store at once. Its queue is also that of requests that ask.
const maxCalls = 64

// streamMemory is how many bytes to plan for each stream and its connection, with room for garbage.
const streamMemory = 80 << 10

// Config has the parts of the service that a Server uses. All are required but Breaker, Used and MemoryLimit.
type Config struct {
	// Policies returns those in force, nil while there are none.
	Policies func() *policy.Set
	// Used is told the domain of each report, nil if that is not configured.
	Used    func(*policy.Domain)
	Store   failure.Store
	Breaker *failure.Breaker
	// Emergency has the tokens for endpoints that fail open, while the store is away.
	Emergency failure.Emergency
	// Shadow has every policy tried out and none enforced.
	Shadow bool
	// MemoryLimit is that of the process in bytes, or 0. It is used only for a warning.
	MemoryLimit int64
	// Unmatched is told of each bucket that no policy governs.
	Unmatched func(domain string, configured bool, entries []policy.Entry)
	// Warn is told of a problem when it is new. Panicked is told of a bug that was recovered.
	Warn     func(problem string)
	Panicked func(value any, stack []byte)
}

// Server assigns quotas. It is safe for concurrent use.
type Server struct {
	cfg     Config
	calls   chan struct{} // has an element for each call that waits for the store
	holders atomic.Int64  // of all streams

	mu       sync.Mutex
	buckets  map[string]*bucket
	streams  map[*stream]bool
	counts   map[Count]uint64
	problems map[string]time.Time // when each was last seen
}

// New returns a Server. Replicas share limits only while Run runs.
func New(cfg Config) *Server {
	return &Server{
		cfg: cfg, calls: make(chan struct{}, maxCalls), buckets: map[string]*bucket{}, streams: map[*stream]bool{},
		counts: map[Count]uint64{}, problems: map[string]time.Time{},
	}
}

// Run looks after all buckets until ctx ends.
func (s *Server) Run(ctx context.Context) {
	for tick := time.Tick(Exchange); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		s.mu.Lock()
		buckets := slices.Collect(maps.Values(s.buckets))
		streams := int64(len(s.streams))
		s.mu.Unlock()
		if s.cfg.MemoryLimit > 0 && streams*streamMemory > s.cfg.MemoryLimit {
			s.problem("This replica may have too many Envoys for its memory limit. Raise the limit, or run more replicas.")
		}
		s.inParallel(len(buckets), func(i int) { buckets[i].tick() })
	}
}

// inParallel calls f with 0 to n-1, so that the calls to the store share round trips.
func (s *Server) inParallel(n int, f func(i int)) {
	var workers sync.WaitGroup
	var next atomic.Int64
	for range min(n, maxCalls/2) {
		workers.Go(func() {
			defer func() {
				if v := recover(); v != nil {
					s.cfg.Panicked(v, debug.Stack())
				}
			}()
			for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
				f(i - 1)
			}
		})
	}
	workers.Wait()
}

// bucket returns the bucket of a descriptor, and counts one more user of it. A policy that has changed has others.
func (s *Server) bucket(m evaluator.Rule) *bucket {
	e := &m.Policy.Endpoint
	settings := fmt.Appendf(nil, "%#v %q %d %d %t", m.Tokens.Limits, e.LimitNames, e.FailMode, e.Fallback, m.Policy.Shadow)
	hash := sha256.Sum256(settings)
	name := m.Tokens.Key + string(hash[:16])
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.buckets[name] == nil {
		s.buckets[name] = newBucket(s, name, m)
	}
	s.buckets[name].users.Add(1)
	return s.buckets[name]
}

// forget removes a bucket unless it is in use.
func (s *Server) forget(b *bucket) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b.users.Load() == 0 {
		delete(s.buckets, b.name)
	}
}

// charge has the store decide, and returns what kept it from that.
func (s *Server) charge(c limit.Charge) (_ limit.Result, cause failure.Cause) {
	if breaker := s.cfg.Breaker; breaker != nil {
		permit, refused := breaker.Allow()
		if refused != failure.CauseNone {
			return limit.Result{}, refused
		}
		defer func() { breaker.Done(permit, cause) }() // If no Envoy asks, this is the only probe.
	}
	s.calls <- struct{}{}
	defer func() { <-s.calls }()
	call := failure.NewCall([]limit.Charge{c}, time.Now().Add(time.Second))
	s.cfg.Store.Submit(call)
	<-call.Done()
	return call.Results[0], call.Cause()
}
