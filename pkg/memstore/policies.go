package memstore

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// policyName is empty for charges without an endpoint.
type policyName struct{ domain, id string }

// policy is what the store knows of one policy. It is kept while it has no buckets, so that a policy with few requests
// does not allocate it again and again.
type policy struct {
	tokens, blocks, slots *group // each is nil until it has had a bucket

	configured  bool // Configure has named it at some time.
	removed     bool // It was configured, and the latest Configure has not named it.
	evicted     int64
	lastEvicted int64 // in microseconds since the epoch
}

// groups returns those that exist.
func (p *policy) groups() []*group {
	return slices.DeleteFunc([]*group{p.tokens, p.blocks, p.slots}, func(g *group) bool { return g == nil })
}

// group has the buckets that share one part of the memory. The blocks and the concurrency slots of a policy are groups
// of their own. They often expire sooner than its token buckets, so a flood of those would evict all of them first.
type group struct {
	policy *policy
	queue  queue
	bytes  int64 // the sum of the sizes of its buckets
	expiry int64 // when the first bucket of the queue is full, or math.MaxInt64 without one

	expiryPlace, sizePlace int // in Store.byExpiry and Store.bySize
}

// Eviction tells that a policy has lost buckets that were not full.
type Eviction struct {
	// Domain and EndpointID name the policy.
	Domain, EndpointID string
	// Buckets is how many it has lost.
	Buckets int64
	// Last is when it lost the latest.
	Last time.Time
}

// Evictions lists the policies that have lost buckets, by domain and ID. It omits those that Configure has removed.
func (s *Store) Evictions() (list []Eviction) {
	s.mu.Lock()
	for name, p := range s.policies {
		if p.evicted > 0 && !p.removed {
			list = append(list, Eviction{name.domain, name.id, p.evicted, time.UnixMicro(p.lastEvicted)})
		}
	}
	s.mu.Unlock()
	slices.SortFunc(list, func(a, b Eviction) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.EndpointID, b.EndpointID))
	})
	return list
}

// Configure tells the store which policies exist. It is optional, and meant for policies that change. The buckets of a
// policy that an earlier call has named and this one does not are the first to be evicted. They are kept while there
// is room, because the policy may come back.
func (s *Store) Configure(endpoints []*limit.Endpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.policies {
		p.removed = p.configured
	}
	for _, e := range endpoints {
		p := s.policyOf(e)
		p.configured, p.removed = true, false
	}
	for name, p := range s.policies {
		if p.removed && !slices.ContainsFunc(p.groups(), func(g *group) bool { return len(g.queue) > 0 }) {
			for _, g := range p.groups() {
				heap.Remove(&s.byExpiry, g.expiryPlace)
				heap.Remove(&s.bySize, g.sizePlace)
			}
			delete(s.policies, name)
		}
	}
	heap.Init(&s.bySize)
}

// policyOf returns the policy of an endpoint, which may be nil. It adds the policy if it is new.
func (s *Store) policyOf(e *limit.Endpoint) *policy {
	var name policyName
	if e != nil {
		name = policyName{e.Domain, e.ID}
	}
	p := s.policies[name]
	if p == nil {
		p = &policy{}
		s.policies[name] = p
	}
	return p
}

// groupOf returns the group for a new bucket of c. It adds the group if it is new.
func (s *Store) groupOf(c *limit.Charge) *group {
	p := s.policyOf(c.Endpoint)
	g := &p.tokens
	switch {
	case c.Kind == limit.KindBlock:
		g = &p.blocks
	case c.Kind == limit.KindPlaces, c.Limits[0].Algorithm == limit.Running:
		g = &p.slots
	}
	if *g == nil {
		*g = &group{policy: p, expiry: math.MaxInt64}
		heap.Push(&s.byExpiry, *g)
		heap.Push(&s.bySize, *g)
	}
	return *g
}

// reorder must be called when the size or the first bucket of g has changed.
func (s *Store) reorder(g *group) {
	g.expiry = math.MaxInt64
	if len(g.queue) > 0 {
		g.expiry = g.queue[0].full
	}
	heap.Fix(&s.byExpiry, g.expiryPlace)
	heap.Fix(&s.bySize, g.sizePlace)
}

func expiresBefore(a, b *group) bool { return a.expiry < b.expiry }

// losesBefore is the order of eviction: removed policies first, then the largest, and empty queues last.
func losesBefore(a, b *group) bool {
	switch {
	case len(a.queue) == 0 || len(b.queue) == 0:
		return len(a.queue) > 0
	case a.policy.removed != b.policy.removed:
		return a.policy.removed
	default:
		return a.bytes > b.bytes
	}
}

// groupHeap is a heap (see container/heap) of all groups. With it, no request has to visit thousands of policies.
type groupHeap struct {
	groups []*group
	less   func(a, b *group) bool
	place  func(*group) *int // where a group keeps its index in groups
}

func (h *groupHeap) Len() int           { return len(h.groups) }
func (h *groupHeap) Less(i, j int) bool { return h.less(h.groups[i], h.groups[j]) }

func (h *groupHeap) Swap(i, j int) {
	h.groups[i], h.groups[j] = h.groups[j], h.groups[i]
	*h.place(h.groups[i]), *h.place(h.groups[j]) = i, j
}

// Push adds a group at the end.
func (h *groupHeap) Push(x any) {
	g := x.(*group)
	*h.place(g) = len(h.groups)
	h.groups = append(h.groups, g)
}

// Pop removes the last group.
func (h *groupHeap) Pop() any {
	last := len(h.groups) - 1
	g := h.groups[last]
	h.groups = slices.Delete(h.groups, last, last+1)
	return g
}
