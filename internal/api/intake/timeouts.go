package intake

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
)

// An answer can leave in time, and still reach its caller too late. Envoy then resets the stream, but it also does that
// when its own client hangs up. Only a timeout makes the reset arrive at the deadline of the call. To tell the two
// apart costs too much for every call, so each connection watches one call at a time.

const (
	// resetSlack is how long after the deadline of a call its reset is expected at most.
	resetSlack = 100 * time.Millisecond
	// Timeouts covers the last timeoutSteps of timeoutStep each.
	timeoutStep  = 5 * time.Second
	timeoutSteps = 4
)

// wholeConnection is the stream ID that HTTP/2 reserves for the connection.
const wholeConnection = 0

// Timeouts counts the watched calls of the last 15 to 20 s, and those of them that the caller has timed out.
type Timeouts struct {
	Watched  int `json:"watched"`
	TimedOut int `json:"late"`
}

// Exceeds tells whether more than some percent have timed out. A single timeout is no evidence.
func (t Timeouts) Exceeds(percent int) bool {
	return t.TimedOut > 1 && 100*t.TimedOut > percent*t.Watched
}

// CallTimeouts returns the Timeouts of the calls that Begin was called for.
func (in *Intake) CallTimeouts() Timeouts { return in.callTimeouts.sum(time.Now()) }

// CheckTimeouts returns the Timeouts of the calls that WatchCheck was called for.
func (in *Intake) CheckTimeouts() Timeouts { return in.checkTimeouts.sum(time.Now()) }

// WatchCheck is for a health check of Envoy that is about to be answered. An HTTP health check has no deadline, so the
// caller tells its shortest timeout.
func WatchCheck(ctx context.Context, timeout time.Duration) {
	conn, now := connectionOf(ctx), time.Now()
	if conn == nil {
		return
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = now.Add(timeout)
	}
	conn.checks.Add(1)
	conn.watched.offer(now, deadline, grpc.ServerTransportStreamFromContext(ctx), &conn.intake.checkTimeouts)
}

// Close implements net.Conn. When an HTTP health check times out, Envoy closes its connection in place of a reset. It
// closes connections for other reasons too, but hardly after their first check.
func (c *scanningConn) Close() error {
	c.of.ending.noteClose()
	if c.of.checks.Load() == 1 {
		c.of.watched.noteReset(wholeConnection)
	}
	return c.Conn.Close()
}

// watchedCall is the call that a connection watches.
type watchedCall struct {
	freeAt atomic.Pointer[time.Time] // when the next call can take its place

	mu          sync.Mutex
	stream      uint32
	timeoutFrom time.Time
	counts      *recentTimeouts // nil if no call is watched
}

// offer watches a call that is answered now, unless another one is still watched. A zero deadline is none.
func (w *watchedCall) offer(now, deadline time.Time, stream any, counts *recentTimeouts) {
	freeAt := w.freeAt.Load()
	if freeAt != nil && now.Before(*freeAt) || deadline.IsZero() {
		return
	}
	left := deadline.Sub(now)
	if !w.freeAt.CompareAndSwap(freeAt, new(now.Add(max(left, 0)+resetSlack))) {
		return
	}
	if left <= 0 { // gRPC has reset the stream itself.
		counts.add(now, Timeouts{Watched: 1, TimedOut: 1})
		return
	}
	counts.add(now, Timeouts{Watched: 1})
	w.mu.Lock()
	defer w.mu.Unlock()
	// The reset can be a little faster on its way than the call was.
	w.stream, w.timeoutFrom, w.counts = uint32(idOf(stream).Uint()), deadline.Add(-left/8), counts
}

// noteReset is for each RST_STREAM frame of the connection.
func (w *watchedCall) noteReset(stream uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.counts == nil || stream != w.stream && stream != wholeConnection {
		return
	}
	if now := time.Now(); !now.Before(w.timeoutFrom) {
		w.counts.add(now, Timeouts{TimedOut: 1})
	}
	w.counts = nil
}

// recentTimeouts has the Timeouts of each of the last steps.
type recentTimeouts struct {
	mu    sync.Mutex
	steps [timeoutSteps]struct {
		Timeouts
		began time.Time
	}
}

func (r *recentTimeouts) add(now time.Time, more Timeouts) {
	r.mu.Lock()
	defer r.mu.Unlock()
	began := now.Truncate(timeoutStep)
	step := &r.steps[began.UnixNano()/int64(timeoutStep)%timeoutSteps]
	if !step.began.Equal(began) {
		step.began, step.Timeouts = began, Timeouts{}
	}
	step.Watched, step.TimedOut = step.Watched+more.Watched, step.TimedOut+more.TimedOut
}

func (r *recentTimeouts) sum(now time.Time) (all Timeouts) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, step := range r.steps {
		if now.Sub(step.began) < timeoutSteps*timeoutStep {
			all.Watched, all.TimedOut = all.Watched+step.Watched, all.TimedOut+step.TimedOut
		}
	}
	return all
}
