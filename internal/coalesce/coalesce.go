// Package coalesce lets calls that arrive together share a round trip to Redis.
//
// A busy Envoy sends several calls in one write. If the first of them woke a connection worker, another processor
// would send it to Redis while the others are still being matched. So the calls of one read form a group, and the
// worker is woken when each of them is queued or answered. No call waits for one that has not arrived.
package coalesce

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// maxCalls is the size of the largest group. A larger one would save little, and leave Redis idle for longer.
	maxCalls = 16
	// maxDelay is the longest that a group delays a worker, for example if the message of a call is incomplete.
	maxDelay = 500 * time.Microsecond
)

// Reader groups the calls of one connection. Only the goroutine that reads the connection may use it. The zero value
// is usable.
type Reader struct {
	group *group
	calls int
}

// Add adds a call to the current group, and returns its context. Wake or Leave should follow.
func (r *Reader) Add(ctx context.Context) *Member {
	if r.calls == maxCalls {
		r.EndGroup()
	}
	if r.group == nil {
		r.group = &group{pending: 1}
	}
	r.calls++
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	r.group.pending++
	return &Member{Context: ctx, group: r.group}
}

// EndGroup must be called before each read from the network.
func (r *Reader) EndGroup() {
	if r.group == nil {
		return
	}
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	r.group.leave()
	*r = Reader{}
}

// Member is the context of a call in a group. Wake and Leave accept nil, which stands for a call without a group.
type Member struct {
	context.Context
	group   *group
	hasLeft bool // guarded by group.mu
}

type memberKey struct{}

// MemberOf returns nil if ctx is nil, or does not come from Reader.Add.
func MemberOf(ctx context.Context) *Member {
	if ctx == nil {
		return nil
	}
	m, _ := ctx.Value(memberKey{}).(*Member)
	return m
}

// Value implements context.Context.
func (m *Member) Value(key any) any {
	if key == (memberKey{}) {
		return m
	}
	return m.Context.Value(key)
}

// Wake notes that the call is queued. It sends to worker, without blocking, as soon as the whole group is ready.
func (m *Member) Wake(worker chan<- struct{}) {
	if m == nil {
		signal(worker)
		return
	}
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Contains(g.workers, worker) {
		g.workers = append(g.workers, worker)
	}
	m.leave()
	switch {
	case g.isOver:
		g.flush()
	case g.timer == nil:
		g.timer = time.AfterFunc(maxDelay, g.expire)
	}
}

// Leave tells the group not to wait for a call, which may have been answered without Redis.
func (m *Member) Leave() {
	if m != nil {
		m.group.mu.Lock()
		defer m.group.mu.Unlock()
		m.leave()
	}
}

// leave counts a call once, although it can be queued several times. The caller holds group.mu.
func (m *Member) leave() {
	if !m.hasLeft {
		m.hasLeft = true
		m.group.leave()
	}
}

// group is the calls of one read. The callers of leave and flush hold mu.
type group struct {
	mu      sync.Mutex
	pending int               // calls that are neither queued nor answered, plus one until EndGroup
	workers []chan<- struct{} // still to be woken; a Cluster has one channel for each shard
	timer   *time.Timer       // nil until a worker is delayed
	isOver  bool              // Workers are no longer delayed.
}

func (g *group) leave() {
	if g.pending--; g.pending == 0 {
		g.flush()
	}
}

func (g *group) expire() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.flush()
}

func (g *group) flush() {
	if g.timer != nil {
		g.timer.Stop()
	}
	for _, worker := range g.workers {
		signal(worker)
	}
	g.workers, g.isOver = g.workers[:0], true
}

func signal(worker chan<- struct{}) {
	select {
	case worker <- struct{}{}:
	default:
	}
}
