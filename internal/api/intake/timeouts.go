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
	// Lateness covers the last lateSteps of lateStep each.
	lateStep  = 5 * time.Second
	lateSteps = 4
)

// wholeConnection is the stream ID that HTTP/2 reserves for the connection.
const wholeConnection = 0

// Lateness counts the watched calls of the last 15 to 20 s, and those of them whose answer has come too late.
type Lateness struct {
	Watched int `json:"watched"`
	Late    int `json:"late"`
}

// Exceeds tells whether more than some percent were late. A single late answer is no evidence.
func (l Lateness) Exceeds(percent int) bool { return l.Late > 1 && 100*l.Late > percent*l.Watched }

// LateCalls returns the Lateness of the calls that Begin was called for.
func (in *Intake) LateCalls() Lateness { return in.lateCalls.sum(time.Now()) }

// LateChecks returns the Lateness of the calls that WatchCheck was called for.
func (in *Intake) LateChecks() Lateness { return in.lateChecks.sum(time.Now()) }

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
	conn.watched.offer(now, deadline, grpc.ServerTransportStreamFromContext(ctx), &conn.intake.lateChecks)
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

	mu       sync.Mutex
	stream   uint32
	lateFrom time.Time
	counts   *recentLateness // nil if no call is watched
}

// offer watches a call that is answered now, unless another one is still watched. A zero deadline is none.
func (w *watchedCall) offer(now, deadline time.Time, stream any, counts *recentLateness) {
	freeAt := w.freeAt.Load()
	if freeAt != nil && now.Before(*freeAt) || deadline.IsZero() {
		return
	}
	left := deadline.Sub(now)
	if !w.freeAt.CompareAndSwap(freeAt, new(now.Add(max(left, 0)+resetSlack))) {
		return
	}
	if left <= 0 { // gRPC has reset the stream itself.
		counts.add(now, Lateness{Watched: 1, Late: 1})
		return
	}
	counts.add(now, Lateness{Watched: 1})
	w.mu.Lock()
	defer w.mu.Unlock()
	// The reset can be a little faster on its way than the call was.
	w.stream, w.lateFrom, w.counts = uint32(idOf(stream).Uint()), deadline.Add(-left/8), counts
}

// noteReset is for each RST_STREAM frame of the connection.
func (w *watchedCall) noteReset(stream uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.counts == nil || stream != w.stream && stream != wholeConnection {
		return
	}
	if now := time.Now(); !now.Before(w.lateFrom) {
		w.counts.add(now, Lateness{Late: 1})
	}
	w.counts = nil
}

// recentLateness has a Lateness for each of the last steps.
type recentLateness struct {
	mu    sync.Mutex
	steps [lateSteps]struct {
		Lateness
		began time.Time
	}
}

func (r *recentLateness) add(now time.Time, more Lateness) {
	r.mu.Lock()
	defer r.mu.Unlock()
	began := now.Truncate(lateStep)
	step := &r.steps[began.UnixNano()/int64(lateStep)%lateSteps]
	if !step.began.Equal(began) {
		step.began, step.Lateness = began, Lateness{}
	}
	step.Watched, step.Late = step.Watched+more.Watched, step.Late+more.Late
}

func (r *recentLateness) sum(now time.Time) (all Lateness) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, step := range r.steps {
		if now.Sub(step.began) < lateSteps*lateStep {
			all.Watched, all.Late = all.Watched+step.Watched, all.Late+step.Late
		}
	}
	return all
}
