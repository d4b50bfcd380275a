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

const (
	// checkInterval is how often a watch looks at a round trip that takes longer than the shortest one.
	checkInterval = 2500 * time.Microsecond
	// timerDelay is how late a timer can be in a process that has enough CPU.
	timerDelay = time.Millisecond
)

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
	silence    time.Duration // the longest that a check has seen in this round trip
	took       time.Duration // as the worker has seen it
	shortest   time.Duration // of all round trips; never so long that it counts as slow
}

func (w *watch) init(s *Store, conn *redisconn.Conn) {
	w.store, w.conn, w.shortest = s, conn, s.cfg.Budget*4/5
	w.timer = time.AfterFunc(time.Hour, w.check)
	w.timer.Stop()
}

func (w *watch) serve() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isServing = true
}

// patience is the silence after which a round trip is slow. Calls learn of it in time to end within the budget.
func patience(budget time.Duration) time.Duration { return budget - budget/10 }

func (w *watch) patience() time.Duration { return patience(w.store.cfg.Budget) }

// begin watches a round trip until end or the next begin.
func (w *watch) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isUnderWay, w.began, w.isSlow, w.silence = true, time.Now(), false, 0
	w.timer.Reset(w.nextCheck())
}

// slowAfter is a little less than patience. A timer is delayed by up to timerDelay, so one that is nearly due is not
// set again.
func (w *watch) slowAfter() time.Duration { return w.patience() - w.patience()/20 }

// nextCheck returns the silence at which the round trip is looked at next. The checks become rarer as it goes on.
func (w *watch) nextCheck() time.Duration {
	known := max(w.silence, w.shortest)
	if next := known + max(checkInterval, (known-w.shortest)/4); next < w.slowAfter()-timerDelay {
		return next
	}
	return w.patience()
}

// check looks at a round trip that has lasted long.
func (w *watch) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.isUnderWay {
		return
	}
	silence := w.conn.Silence()
	w.silence, w.isSlow = max(w.silence, silence), silence > w.slowAfter()
	if !w.isSlow {
		w.timer.Reset(min(w.nextCheck()-silence, w.patience()/2))
	}
	if w.isServing && w.isSlow {
		w.store.pace.endPeriod()
		w.store.queue.signal() // The window no longer waits for this round trip.
	}
}

func (w *watch) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer.Stop()
	w.isUnderWay, w.took = false, time.Since(w.began)
	w.shortest = min(w.shortest, w.took)
	if w.isServing {
		w.store.pace.resume()
	}
}

// sample returns the server's part of the last round trip. If the worker has got the reply long after the last check
// that found silence, this process has lacked CPU, and only that silence counts.
func (w *watch) sample(clock time.Time) sample {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := sample{took: w.took, clock: clock}
	if !w.isSlow && w.took > w.nextCheck()+timerDelay {
		s.took = max(w.silence, w.shortest)
	}
	if w.silence > w.shortest {
		s.queued = s.took - w.shortest
	}
	return s
}

// wasSlow tells whether the server took longer than the budget for the last round trip.
func (w *watch) wasSlow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.isSlow && time.Since(w.began) > w.store.cfg.Budget
}
