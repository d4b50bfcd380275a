package failure

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// twoChecks are charges whose outcome matters, so that Unanswered makes a copy.
var twoChecks = []limit.Charge{{Op: limit.Spend, Key: "a", Cost: 1}, {Op: limit.Spend, Key: "b", Cost: 1}}

type anySplitter struct{ Splitter }

func ignoreCall(*Call) {}

// guardedCall returns a call that has reached a state by legal transitions. Its release only counts.
func guardedCall(t *testing.T, s callState) (c *Call, releases *int) {
	c, releases = new(Guard).newCall(), new(int)
	c.release = func(*Call) { *releases++ }
	for _, step := range map[callState][]string{
		callPending: {"start"}, callCompleted: {"start", "Finish"}, callAbandoned: {"start", "abandon"},
		callDiscarded: {"start", "Finish", "discard"},
	}[s] {
		callEvents(t)[step](c)
	}
	if len(c.done) > 0 {
		<-c.done
	}
	return c, releases
}

var completions = map[string]func(*Call){
	"Finish": (*Call).Finish,
	"Fail":   func(c *Call) { c.Fail(CauseReset) },
	"Refuse": func(c *Call) { c.Refuse(CauseReset) },
	"Panic":  func(c *Call) { c.Panic("bug") },
}

func callEvents(t *testing.T) map[string]func(*Call) {
	events := map[string]func(*Call){
		"start":   func(c *Call) { c.start(t.Context(), twoChecks, make([]limit.Result, 2)) },
		"abandon": func(c *Call) { c.abandon() },
		"discard": (*Call).discard,
		"recycle": (*Call).recycle,
	}
	maps.Copy(events, completions)
	return events
}

// isRejected tells whether f panics with a message of this package.
func isRejected(f func()) (is bool) {
	defer func() {
		if v := recover(); v != nil {
			if is = strings.HasPrefix(fmt.Sprint(v), "failure: "); !is {
				panic(v)
			}
		}
	}()
	f()
	return false
}

func TestCall_MakesTheListedTransitionsAndRejectsAllOthers(t *testing.T) {
	type event struct {
		from   callState
		method string
	}
	type effect struct {
		to                callState
		signals, releases int
		isRejected        bool
	}
	legal := map[event]effect{
		{callIdle, "start"}:         {to: callPending},
		{callPending, "complete"}:   {to: callCompleted, signals: 1},
		{callPending, "abandon"}:    {to: callAbandoned},
		{callAbandoned, "complete"}: {to: callDiscarded, releases: 1},
		{callCompleted, "abandon"}:  {to: callCompleted}, // The store has won the race.
		{callCompleted, "discard"}:  {to: callDiscarded},
		{callCompleted, "recycle"}:  {to: callIdle},
		{callDiscarded, "recycle"}:  {to: callIdle},
	}
	for _, from := range []callState{callIdle, callPending, callCompleted, callAbandoned, callDiscarded} {
		for name, do := range callEvents(t) {
			t.Run(from.String()+"/"+name, func(t *testing.T) {
				e := event{from, name}
				if completions[name] != nil {
					e.method = "complete"
				}
				want, ok := legal[e]
				if !ok {
					want = effect{to: from, isRejected: true}
				}
				c, releases := guardedCall(t, from)
				got := effect{isRejected: isRejected(func() { do(c) })}
				got.to, got.signals, got.releases = callState(c.state.Load()), len(c.done), *releases
				if got != want {
					t.Errorf("got %#v, want %#v", got, want)
				}
			})
		}
	}
}

func TestCall_IsCompletedOnceIfItIsDirect(t *testing.T) {
	for name, complete := range completions {
		c := NewCall(twoChecks, time.Time{})
		if complete(c); !c.is(callCompleted) || len(c.Done()) != 1 {
			t.Errorf("%s has not completed the call", name)
		}
		if !isRejected(func() { complete(c) }) {
			t.Errorf("a second %s was accepted", name)
		}
	}
}

// fieldsOf names the private fields that are set.
func fieldsOf(c *Call) string {
	var names []string
	for name, isSet := range map[string]bool{
		"done": c.done != nil, "notify": c.notify != nil, "timer": c.timer != nil, "release": c.release != nil,
		"wait": c.wait != nil, "owner": c.owner != nil, "splitter": c.splitter != nil,
		"reporter=itself": c.reporter == c, "reporter=parent": c.reporter != c && c.reporter != nil,
	} {
		if isSet {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// toggles set a field that is nil, and clear it otherwise.
var toggles = map[string]func(*Call){
	"done":     func(c *Call) { toggle(&c.done, c.done == nil, make(chan struct{})) },
	"notify":   func(c *Call) { toggle(&c.notify, c.notify == nil, ignoreCall) },
	"release":  func(c *Call) { toggle(&c.release, c.release == nil, ignoreCall) },
	"timer":    func(c *Call) { toggle(&c.timer, c.timer == nil, new(time.Timer)) },
	"wait":     func(c *Call) { toggle(&c.wait, c.wait == nil, new(wait)) },
	"owner":    func(c *Call) { toggle(&c.owner, c.owner == nil, new(owner)) },
	"reporter": func(c *Call) { toggle(&c.reporter, c.reporter != c, c) },
	"splitter": func(c *Call) { toggle(&c.splitter, c.splitter == nil, Splitter(anySplitter{})) },
}

func toggle[T any](field *T, isUnset bool, value T) {
	var zero T
	*field = zero
	if isUnset {
		*field = value
	}
}

func TestCall_HasTheFieldsOfItsFormAndNoOthers(t *testing.T) {
	parent := func() *Call { c, _ := guardedCall(t, callPending); return c }
	split := func() *Call { return parent().Split(anySplitter{}, twoChecks[:1], ignoreCall) }
	for name, c := range map[string]struct {
		build    func() *Call
		form     form
		fields   string
		optional string // are those that the form may have or lack
	}{
		"newCall":                    {new(Guard).newCall, formGuarded, "done owner release reporter=itself timer wait", ""},
		"NewCall":                    {func() *Call { return NewCall(twoChecks, time.Time{}) }, formDirect, "done", ""},
		"NewPart":                    {func() *Call { return NewPart(twoChecks, time.Time{}, ignoreCall) }, formDetached, "notify", ""},
		"newAttempt":                 {func() *Call { return newAttempt(new(deferred), &followUp{}, time.Time{}) }, formDetached, "notify owner reporter=itself", ""},
		"Part with all":              {func() *Call { return parent().Part(twoChecks, ignoreCall) }, formPart, "notify owner reporter=parent wait", "wait owner splitter"},
		"Part with some":             {func() *Call { return parent().Part(twoChecks[:1], ignoreCall) }, formPart, "notify owner wait", "wait owner splitter"},
		"standIn":                    {func() *Call { return parent().standIn(slices.Repeat(twoChecks, 2), ignoreCall) }, formPart, "notify owner reporter=parent wait", "wait owner splitter"},
		"Split":                      {split, formSplit, "notify owner reporter=itself splitter wait", "wait splitter"},
		"Split of a direct call":     {func() *Call { return NewCall(twoChecks, time.Time{}).Split(anySplitter{}, twoChecks, ignoreCall) }, formSplit, "notify owner reporter=itself splitter", "wait splitter"},
		"Unanswered":                 {func() *Call { return parent().Unanswered() }, formOverdue, "notify owner reporter=itself", "splitter"},
		"Unanswered of a split call": {func() *Call { return split().Unanswered() }, formOverdue, "notify owner reporter=itself splitter", "splitter"},
	} {
		t.Run(name, func(t *testing.T) {
			if call := c.build(); call.form != c.form || fieldsOf(call) != c.fields {
				t.Errorf("got the form %v with %q, want %v with %q", call.form, fieldsOf(call), c.form, c.fields)
			}
			for field, change := range toggles {
				call := c.build()
				change(call)
				if got, want := isRejected(func() { call.checked() }), !strings.Contains(c.optional, field); got != want {
					t.Errorf("with %s changed: rejected is %v, want %v", field, got, want)
				}
			}
			if call := c.build(); call.notify != nil {
				calls := 0
				call.notify = func(*Call) { calls++ }
				if call.Finish(); calls != 1 || !call.is(callPending) {
					t.Errorf("Finish has called notify %d times, and left the state %v", calls, callState(call.state.Load()))
				}
			}
		})
	}
}

func TestCall_DeliveryAndCauseGiveTheOutcome(t *testing.T) {
	refuse := completions["Refuse"]
	passOn := func(c *Call) func(*Call) { return func(part *Call) { c.Fail(part.Cause()) } }
	for name, c := range map[string]struct {
		do       func(*Call)
		delivery delivery
		outcome  outcome // is not reported if the charges are handed over
	}{
		"finished":                           {(*Call).Finish, 0, ran},
		"the connection broke":               {completions["Fail"], 0, unknown},
		"Redis replied with an error":        {func(c *Call) { c.Fail(CauseReadOnly) }, 0, notRun},
		"refused":                            {refuse, unsent, notRun},
		"a part with all charges is refused": {func(c *Call) { refuse(c.Part(twoChecks, passOn(c))) }, unsent, notRun},
		"a part with some is refused":        {func(c *Call) { refuse(c.Part(twoChecks[:1], passOn(c))) }, 0, unknown},
		"split, then refused":                {func(c *Call) { c.Split(anySplitter{}, twoChecks, ignoreCall); refuse(c) }, handedOver, unknown},
		"unanswered":                         {func(c *Call) { c.Unanswered(); c.Fail(CauseIOTimeout) }, handedOver, unknown},
	} {
		call, _ := guardedCall(t, callPending)
		if c.do(call); call.delivery != c.delivery || call.outcome() != c.outcome {
			t.Errorf("%s: got delivery %d and outcome %d, want %d and %d", name, call.delivery, call.outcome(), c.delivery, c.outcome)
		}
	}
}
