package load

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// shardsPerCore makes it unlikely that two workers that run at the same time meet in a shard.
const shardsPerCore = 4

// runner is one run.
type runner struct {
	cfg      Config
	target   *target
	messages *messages
	meter    *meter
	shards   []*shard
	started  time.Time

	// arrivals are the due moments of an open loop that wait for a worker.
	arrivals   chan time.Duration
	notOffered int64 // written by dispatch, read when it has ended
	// left is the number of requests that may still be sent.
	left atomic.Int64
	// admitted counts hits by key, if there is a limit to compare with.
	admitted []atomic.Int64

	// answered and lastProgress are what the last progress report said.
	answered     int64
	lastProgress time.Duration

	fault                    window
	dialsBefore, dialsDuring int64 // sockets opened until the fault began and ended

	// ended is closed when no further request will be sent; endedAt is the moment.
	ended   chan struct{}
	endOnce sync.Once
	endedAt time.Duration
}

func newRunner(cfg Config, t *target, m *messages, cpu *meter) *runner {
	r := &runner{cfg: cfg, target: t, messages: m, meter: cpu, ended: make(chan struct{})}
	r.shards = make([]*shard, min(cfg.Connections*cfg.Streams, shardsPerCore*runtime.GOMAXPROCS(0)))
	for i := range r.shards {
		r.shards[i] = newShard(cfg)
	}
	if cfg.Rate > 0 {
		r.arrivals = make(chan time.Duration, cfg.Backlog)
	}
	if cfg.Limit != nil {
		r.admitted = make([]atomic.Int64, cfg.Keys)
	}
	r.left.Store(cfg.Requests)
	r.fault.reset()
	return r
}

// since is the time since the start.
func (r *runner) since() time.Duration { return time.Since(r.started) }

// total is when the last request is sent; 0 if only their number bounds the run.
func (r *runner) total() time.Duration {
	if r.cfg.Duration == 0 {
		return 0
	}
	return r.cfg.Warmup + r.cfg.Duration
}

// run sends everything and waits for everyone.
func (r *runner) run(ctx context.Context) error {
	calls, cancel := context.WithCancel(ctx)
	defer cancel()
	r.started = time.Now()
	var senders sync.WaitGroup
	for i := range r.cfg.Connections * r.cfg.Streams {
		senders.Go(func() { r.work(calls, i) })
	}
	if r.cfg.Rate > 0 {
		senders.Go(r.dispatch)
	}
	done := make(chan struct{})
	fault := make(chan error, 1)
	go func() { fault <- r.cause(ctx, done) }()
	go func() { senders.Wait(); close(done) }()
	err := r.supervise(ctx, done, cancel)
	return errors.Join(err, <-fault)
}

// supervise does what is to be done at certain moments, until done.
func (r *runner) supervise(ctx context.Context, done <-chan struct{}, giveUp func()) error {
	var timeUp, drained <-chan time.Time
	if r.cfg.Duration > 0 && r.cfg.Rate == 0 { // an open loop ends with its schedule, even if it falls behind
		timeUp = time.After(r.total())
	}
	warm, ended, stopped, stop := time.After(r.cfg.Warmup), r.ended, ctx.Done(), r.cfg.Stop
	var progress <-chan time.Time
	if r.cfg.OnProgress != nil {
		ticker := time.NewTicker(progressInterval)
		defer ticker.Stop()
		progress = ticker.C
	}
	for {
		select {
		case <-warm:
			r.meter.begin()
		case <-timeUp:
			r.end()
		case <-stopped:
			stopped = nil
			r.end()
		case <-stop:
			stop = nil
			r.end()
		case <-ended:
			ended = nil
			_ = r.meter.finish() // kept, and told at the end
			drained = time.After(r.cfg.Drain)
		case <-drained:
			giveUp()
		case <-progress:
			r.reportProgress()
		case <-done:
			r.end() // a closed loop that ran out of requests has said so already
			return r.meter.finish()
		}
	}
}

// work is the body of one worker.
func (r *runner) work(ctx context.Context, i int) {
	w := &worker{
		run: r, conn: r.target.conns[i%len(r.target.conns)], shard: r.shards[i%len(r.shards)],
		keys: newDrawer(r.cfg, uint64(i)),
	}
	if r.cfg.Rate > 0 {
		w.open(ctx)
		return
	}
	workers := time.Duration(r.cfg.Connections * r.cfg.Streams)
	w.closed(ctx, r.cfg.Ramp*time.Duration(i)/workers)
}

// dispatch lets the requests of an open loop arrive.
func (r *runner) dispatch() {
	defer close(r.arrivals)
	defer r.end()
	s := schedule{perSecond: r.cfg.Rate, ramp: r.cfg.Ramp}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for n := int64(0); ; n++ {
		due := s.at(n)
		if !r.mayStart(due) {
			r.wait(timer, r.total()) // the run is as long as was asked for, not as its last request allows
			return
		}
		if !r.wait(timer, due) {
			return
		}
		select {
		case r.arrivals <- due:
		default:
			if r.measured(due) {
				r.notOffered++
			}
		}
	}
}

// wait is a sleepUntil for every single request: it allocates nothing, and does not sleep for what is due already.
func (r *runner) wait(timer *time.Timer, due time.Duration) bool {
	rest := due - r.since()
	if rest <= 0 {
		return true
	}
	timer.Reset(rest)
	select {
	case <-timer.C:
		return true
	case <-r.ended:
		return false
	}
}

// mayStart tells whether a request may start at the moment now, and spends one of the requests to be sent.
func (r *runner) mayStart(now time.Duration) bool {
	select {
	case <-r.ended:
		return false
	default:
	}
	if total := r.total(); total > 0 && now >= total {
		return false
	}
	if r.cfg.Requests == 0 || !r.measured(now) {
		return true
	}
	left := r.left.Add(-1)
	if left == 0 && r.cfg.Rate == 0 { // in an open loop the last one is yet to become due
		r.end()
	}
	return left >= 0
}

// measured tells whether a request that starts at the moment is part of the report.
func (r *runner) measured(at time.Duration) bool { return at >= r.cfg.Warmup }

// end says that no further request will be sent.
func (r *runner) end() {
	r.endOnce.Do(func() {
		r.endedAt = r.since()
		close(r.ended)
	})
}

// count records the end of one request.
func (r *runner) count(s *shard, o outcome, key int) {
	if r.admitted != nil && o.result == admitted {
		r.admitted[key].Add(int64(max(1, r.cfg.Hits)))
	}
	if r.cfg.OnAnswer != nil {
		r.cfg.OnAnswer(r.observation(o))
	}
	s.add(o, r.fault.phase(o.due, o.answered), r.measured(o.due))
	if int64(o.answered) >= r.fault.end.Load() && o.result != unanswered {
		s.recovery(o)
	}
}

// schedule is when the requests of an open loop are due. Each moment follows from the number of the request alone, so
// neither rounding nor a delayed start of one shifts those that follow.
type schedule struct {
	perSecond float64
	ramp      time.Duration
}

// at is when request n is due, since the start. The rate rises linearly over the ramp, so n(t) = rate t^2 / 2 ramp
// there, and half of what the full rate would have sent has arrived when it ends.
func (s schedule) at(n int64) time.Duration {
	ramp := s.ramp.Seconds()
	inRamp := s.perSecond * ramp / 2
	seconds := float64(n)/s.perSecond + ramp/2
	if float64(n) < inRamp {
		seconds = math.Sqrt(2 * ramp * float64(n) / s.perSecond)
	}
	return time.Duration(math.Round(seconds * float64(time.Second)))
}

// refusedPause is how long a worker of a closed loop waits after UNAVAILABLE. Without it, a hundred workers would use
// up the CPU that a service needs to start again.
const refusedPause = 5 * time.Millisecond

// worker sends one request at a time.
type worker struct {
	run   *runner
	conn  *grpc.ClientConn
	shard *shard
	keys  drawer
	call  call
	// reason holds the bytes of a reason that no answer carried.
	reason []byte
}

// closed sends each request when the last one is answered.
func (w *worker) closed(ctx context.Context, start time.Duration) {
	if !w.run.sleepUntil(start, w.run.ended) {
		return
	}
	for now := w.run.since(); w.run.mayStart(now); {
		o := w.send(ctx, now, now)
		if o.result == unanswered { // the run was stopped, or has waited long enough
			return
		}
		now = o.answered
		if o.result == failed && string(o.reason) == codes.Unavailable.String() {
			w.run.sleepUntil(now+refusedPause, w.run.ended)
			now = w.run.since()
		}
	}
}

// open sends the requests that are due. Those left when ctx is done are counted as unanswered.
func (w *worker) open(ctx context.Context) {
	for due := range w.run.arrivals {
		w.send(ctx, due, w.run.since())
	}
}

// send does one request and counts what came of it.
func (w *worker) send(ctx context.Context, due, sent time.Duration) outcome {
	key := w.keys.next()
	w.call.request = w.run.messages.at(key)
	err := w.invoke(ctx)
	o := w.outcome(ctx, err)
	o.due, o.sent, o.answered = due, sent, w.run.since()
	w.run.count(w.shard, o, key)
	return o
}

func (w *worker) invoke(ctx context.Context) error {
	if w.run.cfg.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, w.run.cfg.Timeout)
		defer cancel()
	}
	return w.conn.Invoke(ctx, ratelimitv3.RateLimitService_ShouldRateLimit_FullMethodName, &w.call, &w.call)
}

// outcome reads the answer in w.call, or err.
func (w *worker) outcome(ctx context.Context, err error) outcome {
	switch {
	case err != nil && ctx.Err() != nil:
		return outcome{result: unanswered}
	case err != nil:
		return outcome{result: failed, reason: w.word(status.Code(err).String())}
	}
	r := &w.call.reply
	o := outcome{result: overLimit, ordinary: !r.degraded, cause: r.cause, reason: r.decision}
	if r.code != ratelimitv3.RateLimitResponse_OVER_LIMIT {
		o.result = admitted // Envoy lets pass what is not OVER_LIMIT, UNKNOWN too
	}
	if len(o.reason) == 0 {
		o.reason = w.word(r.code.String())
	}
	return o
}

func (w *worker) word(s string) []byte {
	w.reason = append(w.reason[:0], s...)
	return w.reason
}

// endTimeout bounds Fault.End, which also runs when the run was cancelled.
const endTimeout = 30 * time.Second

// Fault is something that breaks in the middle of a run, and how it is mended.
type Fault struct {
	// At is when it begins, counted from the end of the warm-up. No default.
	At time.Duration
	// For is how long it lasts. Default: as long as Begin takes.
	For time.Duration
	// Begin breaks something. If it returns an error the run ends. No default.
	Begin func(context.Context) error
	// End mends it. It is called if Begin was, whatever came of Begin or of the run, with a context that a cancelled
	// run does not cancel. Default: nothing is mended, and the fault counts as over when For has passed.
	End func(context.Context) error
}

// never is a moment that does not come.
const never = math.MaxInt64

// window is when the fault was, in nanoseconds since the start of the run. Safe for concurrent use.
type window struct{ begin, end atomic.Int64 }

func (w *window) reset() {
	w.begin.Store(never)
	w.end.Store(never)
}

// phase is where a request is that lived from one moment to another. If any part of its life was in the fault, it is
// in the fault.
func (w *window) phase(from, to time.Duration) phase {
	switch {
	case int64(to) < w.begin.Load():
		return before
	case int64(from) < w.end.Load():
		return during
	default:
		return after
	}
}

func (w *window) active() bool { return w.begin.Load() != never && w.end.Load() == never }

// phase is a part of the run.
type phase uint8

const (
	before phase = iota // indexes shard.tallies; a run without a fault is all before
	during
	after
	phases
)

func (p phase) String() string { return [...]string{"before", "during", "after"}[p] }

// cause waits for its moment, breaks, waits and mends. done tells that the run is over.
func (r *runner) cause(ctx context.Context, done <-chan struct{}) error {
	f := r.cfg.Fault
	if f == nil {
		return nil
	}
	at := r.cfg.Warmup + f.At
	if !r.sleepUntil(at, done) {
		return fmt.Errorf("load: the run ended before the fault at %v", f.At)
	}
	r.dialsBefore = r.target.opened.Load()
	r.fault.begin.Store(int64(r.since()))
	err := f.Begin(ctx)
	if err != nil {
		err = fmt.Errorf("load: causing the fault: %w", err)
		r.end()
	} else if f.For > 0 {
		r.sleepUntil(time.Duration(r.fault.begin.Load())+f.For, done)
	}
	err = errors.Join(err, f.mend(ctx))
	r.dialsDuring = r.target.opened.Load()
	r.fault.end.Store(int64(r.since()))
	return err
}

func (f *Fault) mend(ctx context.Context) error {
	if f.End == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endTimeout)
	defer cancel()
	if err := f.End(ctx); err != nil {
		return fmt.Errorf("load: ending the fault: %w", err)
	}
	return nil
}

// sleepUntil waits for a moment of the run and tells whether it came before done was closed.
func (r *runner) sleepUntil(at time.Duration, done <-chan struct{}) bool {
	timer := time.NewTimer(at - r.since())
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-done:
		return false
	}
}
