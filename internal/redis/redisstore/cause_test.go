package redisstore

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// deafBreaker ignores failures and the server that it is to watch. Its other methods must not be called.
type deafBreaker struct{ Breaker }

func (deafBreaker) Failed(failure.Cause) {}
func (deafBreaker) Watch(failure.Server) {}

// noMaster is a Resolver that always fails.
type noMaster struct{}

func (noMaster) Resolve(context.Context) (redisconn.Target, error) {
	return redisconn.Target{}, errors.New("no master")
}

// Calls fail with the cause that keeps the store from connecting, in whichever order the workers and the timer run.
func TestStore_CauseWithoutConnections(t *testing.T) {
	type event func(*connWorker)
	var (
		opened     event = func(w *connWorker) { w.store.addConnected(+1, failure.CauseNone) }
		closed     event = (*connWorker).expectReplacement
		halfBudget event = func(w *connWorker) { time.Sleep(w.store.cfg.Budget / 2) }
		budget     event = func(w *connWorker) { time.Sleep(w.store.cfg.Budget) }
	)
	lost := func(c failure.Cause) event { return func(w *connWorker) { w.disuse(c) } }
	dialFails := func(c failure.Cause) event { return func(w *connWorker) { w.notConnected(c) } }
	const auth, readOnly, reset, queued = failure.CauseAuth, failure.CauseReadOnly, failure.CauseReset, failure.CauseNone

	for name, c := range map[string]struct {
		events []event // after two connections were opened
		want   failure.Cause
	}{
		"calls wait for a replacement":        {[]event{closed, closed, halfBudget}, queued},
		"no replacement within the budget":    {[]event{closed, closed, budget}, reset},
		"dial fails within the budget":        {[]event{closed, closed, dialFails(auth), budget}, auth},
		"dial fails after the budget":         {[]event{closed, closed, budget, dialFails(auth)}, auth},
		"dial fails before the last close":    {[]event{closed, dialFails(auth), closed, budget}, auth},
		"dial fails before the last reset":    {[]event{closed, dialFails(auth), lost(reset)}, auth},
		"dial fails beside a connection":      {[]event{closed, dialFails(auth), budget}, queued},
		"the newest dial counts":              {[]event{closed, closed, dialFails(auth), dialFails(reset)}, reset},
		"a new connection clears the cause":   {[]event{closed, dialFails(auth), opened, closed, closed, budget}, reset},
		"the last connection fails":           {[]event{closed, lost(readOnly), budget}, readOnly},
		"the wait starts at the last close":   {[]event{closed, halfBudget, closed, halfBudget}, queued},
		"a second wait gets the whole budget": {[]event{closed, closed, opened, halfBudget, closed, halfBudget}, queued},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := New(noMaster{}, deafBreaker{}, Config{})
				for _, happen := range append([]event{opened, opened}, c.events...) {
					happen(&connWorker{store: s, inUse: true})
					synctest.Wait()
				}
				if got := s.queue.push(&failure.Call{}); got != c.want {
					t.Errorf("a call gets the cause %v, want %v", got, c.want)
				}
			})
		})
	}
}

// Once the metrics show a failed dial, calls fail with its cause and not with an older one.
func TestStore_AppliesFailedDialBeforeReportingIt(t *testing.T) {
	s := New(noMaster{}, deafBreaker{}, Config{})
	var got failure.Cause
	s.cfg.Hooks.Dialed = func(time.Duration, failure.Cause) { got = s.queue.push(&failure.Call{}) }
	s.addConnected(+1, failure.CauseNone)
	w := &connWorker{store: s, inUse: true}
	w.disuse(failure.CauseReset)
	w.connect(t.Context())
	if got != failure.CauseDial {
		t.Errorf("a call gets the cause %v, want %v", got, failure.CauseDial)
	}
}
