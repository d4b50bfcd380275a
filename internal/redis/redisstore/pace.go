package redisstore

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// pace knows whether the server answers in time. It implements failure.Server.
type pace struct {
	current atomic.Pointer[period]

	mu      sync.Mutex
	serving []*connection
}

// period is a time in which no round trip is slow.
type period struct {
	context.Context
	end context.CancelFunc
}

func newPace() *pace {
	p := &pace{}
	p.current.Store(newPeriod())
	p.endPeriod() // Without a connection, calls wait no longer than the budget.
	return p
}

func newPeriod() *period {
	ctx, end := context.WithCancel(context.Background())
	return &period{ctx, end}
}

// InTime implements failure.Server.
func (p *pace) InTime() context.Context { return p.current.Load().Context }

// Silence implements failure.Server.
func (p *pace) Silence() (longest time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.serving {
		longest = max(longest, c.watch.conn.Silence())
	}
	return longest
}

func (p *pace) endPeriod() { p.current.Load().end() }

// resume begins a new period if the last one has ended. It is called when a connection is free: that takes the calls
// that wait, and finds out within the budget whether the server is slow.
func (p *pace) resume() {
	if last := p.current.Load(); last.Err() != nil {
		p.current.CompareAndSwap(last, newPeriod())
	}
}

// add notes that c begins to serve calls.
func (p *pace) add(c *connection) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.serving = append(p.serving, c)
	c.watch.serve()
	p.resume()
}

// remove notes that c has ended. The other connections may all hang, so the period ends too.
func (p *pace) remove(c *connection) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.serving = slices.DeleteFunc(p.serving, func(other *connection) bool { return other == c })
	p.endPeriod()
}

// watch finds out whether the round trips of one connection are slow because of the server. The time that the worker
// sees does not tell: in a burst, it waits for a CPU behind thousands of requests.
type watch struct {
	store *Store
	conn  *redisconn.Conn
	timer *time.Timer

	mu         sync.Mutex
	isServing  bool // Only then do the round trips tell of the server that calls wait for.
	isUnderWay bool
	began      time.Time
	isSlow     bool
}

func (w *watch) init(s *Store, conn *redisconn.Conn) {
	w.store, w.conn = s, conn
	w.timer = time.AfterFunc(time.Hour, w.check)
	w.timer.Stop()
}

func (w *watch) serve() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isServing = true
}

// patience is the silence after which a round trip is slow. Calls learn of it in time to end within the budget.
func (w *watch) patience() time.Duration { return w.store.cfg.Budget - w.store.cfg.Budget/10 }

// begin watches a round trip until end or the next begin.
func (w *watch) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isUnderWay, w.began, w.isSlow = true, time.Now(), false
	w.timer.Reset(w.patience())
}

// check looks at a round trip that has lasted long.
func (w *watch) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isUnderWay {
		return
	}
	// A timer is delayed by up to a millisecond, so one that is nearly due is not set again.
	silence := w.conn.Silence()
	w.isSlow = silence > w.patience()-w.patience()/20
	if !w.isSlow {
		w.timer.Reset(min(w.patience()-silence, w.patience()/2))
	}
	if w.isServing && w.isSlow {
		w.store.pace.endPeriod()
	}
}

func (w *watch) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer.Stop()
	w.isUnderWay = false
	if w.isServing {
		w.store.pace.resume()
	}
}

// wasSlow tells whether the server took longer than the budget for the last round trip.
func (w *watch) wasSlow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.isSlow && time.Since(w.began) > w.store.cfg.Budget
}
