package redisstore

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/scripts"
)

// batch is the calls of one round trip, and the memory for it that the next one uses again.
type batch struct {
	flight   flight
	sample   sample
	calls    []*failure.Call
	entries  []entry
	commands []command
	args     []any
	packed   []byte
}

// entry is one call in a round trip.
type entry struct {
	call     *failure.Call // nil once it is complete, or was handed on
	cause    failure.Cause
	redirect *Redirection // nil unless the server sent it elsewhere
	again    bool         // it was not executed, and must be sent again without others
}

// command runs the script for some entries: for all of them, or for those of one slot if the server is sharded.
type command struct {
	entries []entry
	args    []any
	asking  bool // ASKING goes ahead
	reply   string
	err     error
	// hasAskingFailed is true if err is that of ASKING. A paused server answers ASKING, and holds back only the script.
	hasAskingFailed bool
}

// roundTrip takes calls from the queue, has them decided and completes every one, whatever happens. A bug fails the
// calls at hand, and costs the connection, whose state is unknown then.
func (w *connWorker) roundTrip() (lost failure.Cause) {
	s := w.store
	runtime.Gosched() // Let the requests that are ready to run join this batch.
	w.calls, w.flight = s.queue.take(w.calls[:0], s.cfg.maxBatch)
	w.entries, w.sample = w.entries[:0], sample{}
	for _, call := range w.calls {
		w.entries = append(w.entries, entry{call: call})
	}
	defer func() {
		s.queue.done(w.flight, w.sample)
		if v := recover(); v != nil {
			s.panicked(v)
			for _, e := range w.entries {
				if e.call != nil {
					e.call.Panic(v)
				}
			}
			lost = failure.CauseOther
		}
		// Completed calls are reused by the guard, so keep no references to them.
		clear(w.calls)
		clear(w.entries)
		clear(w.commands)
		clear(w.args)
	}()
	w.dropExpired()
	// A server that has lost the script is healthy. Its calls stay incomplete, and are sent again after loading it.
	lost = w.exchange(failure.CauseNoScript)
	w.complete(failure.CauseNoScript)
	if len(w.entries) > 0 && lost == failure.CauseNone {
		lost = w.loadAndRetry()
	}
	w.complete(failure.CauseNone)
	return lost
}

// loadAndRetry brings back a script that the server has lost, and sends the calls that met that once more.
func (w *connWorker) loadAndRetry() (lost failure.Cause) {
	s := w.store
	err := w.conn.reload()
	cause := s.classify(err)
	s.cfg.Hooks.ScriptLoaded(cause)
	if err != nil {
		setCause(w.entries, cause)
		s.breaker.Failed(cause)
		return w.failed(cause, err)
	}
	w.dropExpired()
	return w.exchange(failure.CauseNone)
}

// dropExpired fails the calls that cannot be answered in time any more. Sending them would charge for requests that
// have already been answered.
func (w *connWorker) dropExpired() {
	latest := time.Now().Add(MinRemaining)
	dropped := 0
	w.keep(func(e *entry) bool {
		if e.call.WaitsUntil().Before(latest) {
			e.call.Fail(failure.CauseDropped)
			dropped++
			return false
		}
		return true
	})
	if dropped > 0 {
		w.store.cfg.Hooks.Dropped(failure.CauseDropped, dropped)
	}
}

// keep removes the entries for which f returns false. F has completed their calls, or handed them on.
func (w *connWorker) keep(f func(e *entry) bool) {
	kept := w.entries[:0]
	for i, e := range w.entries {
		w.entries[i].call = nil // If f panics, the call must not be completed twice.
		if f(&e) {
			kept = append(kept, e)
		}
	}
	clear(w.entries[len(kept):])
	w.entries = kept
}

// exchange makes one round trip with the entries and notes the result of each call. It completes none. A failure with
// the cause forgiven is not reported to the breaker.
func (w *connWorker) exchange(forgiven failure.Cause) (lost failure.Cause) {
	s := w.store
	if len(w.entries) == 0 {
		return failure.CauseNone
	}
	w.prefetch()
	w.encode()
	s.inFlight.Add(int64(len(w.entries)))
	defer s.inFlight.Add(-int64(len(w.entries)))
	trip, ended := s.breaker.Sent(), false
	defer func() {
		if !ended { // A bug is no evidence against the store, and neither is a redirection.
			s.breaker.Alive(trip)
		}
	}()
	asked := s.cache.now()
	start := time.Now()
	w.conn.send(w.commands)
	took := time.Since(start)
	w.conn.used = start.Add(took)
	w.conn.noteUnanswered(w.commands)
	worst, decided := failure.CauseNone, false
	for i := range w.commands {
		c := &w.commands[i]
		switch cause := s.read(c, asked); {
		case cause == failure.CauseNone:
			decided = decided || c.err == nil
		case cause != forgiven:
			worst = cmp.Or(worst, cause)
			lost = cmp.Or(lost, w.failed(cause, c.err))
		}
	}
	w.sample = w.conn.watch.sample(clockOf(w.entries))
	if worst != failure.CauseNone {
		s.cache.forgetAll() // From here on fail modes decide.
	}
	if decided {
		w.master.noteWrite()
	}
	if worst != failure.CauseNone || decided {
		s.breaker.Answered(trip, worst)
		ended = true
	}
	s.cfg.Hooks.RoundTrip(took, len(w.entries), worst)
	if s.cfg.Hooks.Traced != nil {
		for _, e := range w.entries {
			s.cfg.Hooks.Traced(e.call.Context, w.address, start, took, e.cause)
		}
	}
	return lost
}

// clockOf returns the time of Redis at which it has decided the entries, or else the time of this process.
func clockOf(entries []entry) time.Time {
	for _, e := range entries {
		if results := e.call.Results; e.cause == failure.CauseNone && len(results) > 0 && results[0].ChargedAt != 0 {
			return time.UnixMicro(results[0].ChargedAt)
		}
	}
	return time.Now()
}

// prefetch makes the calls of hot keys charge tokens for later requests too. Unused tokens of an earlier prefetch are
// refunded first.
func (w *connWorker) prefetch() {
	var refunds []entry
	for i := range w.entries {
		for _, call := range w.store.cache.ahead(w.entries[i].call.Charges) {
			refunds = append(refunds, entry{call: call})
		}
	}
	w.entries = slices.Insert(w.entries, 0, refunds...)
}

// encode makes the commands. If the server is sharded the calls of one slot share one, in their order.
func (w *connWorker) encode() {
	w.commands, w.args, w.packed = w.commands[:0], w.args[:0], w.packed[:0]
	if w.store.cfg.DryRun { // In one command, a call would see the charges of another.
		for i := range w.entries {
			w.appendCommand(w.entries[i : i+1])
		}
		return
	}
	if w.store.cfg.Redirect == nil && !w.store.sharded.Load() {
		w.appendCommand(w.entries)
		return
	}
	slices.SortStableFunc(w.entries, func(a, b entry) int { return cmp.Compare(a.call.Route.Slot, b.call.Route.Slot) })
	for rest := w.entries; len(rest) > 0; {
		n := 1
		for n < len(rest) && share(rest[0].call.Route, rest[n].call.Route) {
			n++
		}
		w.appendCommand(rest[:n])
		rest = rest[n:]
	}
}

// share tells whether two neighbours may share a command.
func share(a, b failure.Route) bool {
	return a.Slot == b.Slot && !a.Alone && !b.Alone && !a.Asking && !b.Asking
}

// appendCommand encodes one run of the script. Keys are passed by pointer, which go-redis reads without a copy.
func (w *connWorker) appendCommand(entries []entry) {
	args, packed, keys := len(w.args), len(w.packed), 0
	w.args = append(w.args, "evalsha", w.store.sha, 0)
	for i := range entries {
		call := entries[i].call
		w.packed = scripts.AppendRequest(w.packed, call.Charges, call.Route.Denied)
		for k := range call.Charges {
			key := &call.Charges[k].Key
			if prefix := w.store.cfg.KeyPrefix; prefix != "" {
				key = new(prefix + *key)
			}
			w.args = append(w.args, key)
		}
		keys += len(call.Charges)
	}
	w.args[args+2] = keys
	// Later commands may move both slices to larger memory; these parts stay as they are.
	w.args = append(w.args, w.packed[packed:len(w.packed):len(w.packed)])
	if w.store.cfg.DryRun {
		w.args = append(w.args, scripts.DryRun)
	}
	w.commands = append(w.commands, command{
		entries: entries, args: w.args[args:len(w.args):len(w.args)], asking: entries[0].call.Route.Asking,
	})
}

// send runs the commands in one round trip and fills in their replies and errors.
func (c *connection) send(commands []command) {
	if len(commands) == 1 && !commands[0].asking {
		commands[0].reply, commands[0].err = c.decide(commands[0].args)
		return
	}
	ctx, cancel := c.context()
	defer cancel()
	pipe := c.redis.Pipeline()
	asked, decided := make([]*redis.Cmd, len(commands)), make([]*redis.StringCmd, len(commands))
	for i := range commands {
		if commands[i].asking {
			asked[i] = pipe.Do(ctx, "asking")
		}
		decided[i] = redis.NewStringCmd(ctx, commands[i].args...)
		_ = pipe.Process(ctx, decided[i]) // This only queues it.
	}
	_, _ = pipe.Exec(ctx) // Each command has its own error.
	for i, cmd := range decided {
		commands[i].reply, commands[i].err = cmd.Val(), cmd.Err()
		switch {
		case cmd.Val() != "": // go-redis blames a connection that broke later on every command.
			commands[i].err = nil
		case asked[i] != nil && asked[i].Val() == nil: // Its error says why the script was sent away.
			commands[i].err, commands[i].hasAskingFailed = asked[i].Err(), true
		}
	}
}

// read finds out what the reply means for the calls of the command. It returns CauseNone if they were decided or sent
// elsewhere. A cached denial is timed from asked, when the command was sent.
func (s *Store) read(c *command, asked time.Duration) failure.Cause {
	if c.err == nil && !decode(c.entries, c.reply) {
		c.err = errShape
	}
	if c.err == nil {
		for i := range c.entries {
			if e := &c.entries[i]; e.cause == failure.CauseNone {
				s.cache.learn(e.call.Charges, e.call.Results, e.call.Route, asked)
			} else {
				s.noteError(e.cause, s.wrongType(e.call.Charges))
			}
		}
		return failure.CauseNone
	}
	cause := s.classify(c.err)
	setCause(c.entries, cause)
	if s.cfg.Redirect == nil {
		if !isCrossSlot(c.err) {
			return cause
		}
		s.sharded.Store(true)
		if len(c.entries) == 1 { // The call itself has buckets in several slots.
			return cause
		}
		for i := range c.entries {
			c.entries[i].again = true
		}
		return failure.CauseNone
	}
	redirect := parseRedirection(c.err)
	if redirect == nil {
		return cause
	}
	redirect.Shared = len(c.entries) > 1
	for i := range c.entries {
		c.entries[i].redirect = redirect
	}
	return failure.CauseNone
}

// decode fills in results and causes. It returns false if the reply is not one of the script's.
func decode(entries []entry, reply string) bool {
	for i := range entries {
		e := &entries[i]
		var reading scripts.Reading
		switch reply, reading = scripts.ReadResults(reply, e.call.Charges, e.call.Results); reading {
		case scripts.Decided:
			e.cause = failure.CauseNone
		case scripts.Unreadable:
			e.cause = failure.CauseWrongType
		case scripts.Malformed:
			return false
		}
	}
	return reply == ""
}

func setCause(entries []entry, c failure.Cause) {
	for i := range entries {
		entries[i].cause = c
	}
}

// complete ends every call, or redirects it if it was not executed. Calls that have failed with the cause retry stay in
// the batch. Pass CauseNone to keep none.
func (w *connWorker) complete(retry failure.Cause) {
	w.keep(func(e *entry) bool {
		switch {
		case e.redirect != nil:
			w.store.cfg.Redirect(e.call, *e.redirect)
		case e.again:
			e.call.Route.Alone = true
			w.store.Submit(e.call)
		case e.cause == failure.CauseNone:
			e.call.Finish()
		case e.cause == retry:
			return true
		default:
			e.call.Fail(e.cause)
		}
		return false
	})
}
