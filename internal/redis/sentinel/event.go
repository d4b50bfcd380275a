package sentinel

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Event is something that a Sentinel has announced. Settings that an administrator changed are left out, because a
// password may be among them.
type Event struct {
	// Sentinel is the address of the one that announced it. Each Sentinel announces the same thing for itself.
	Sentinel string
	// Name is the event, such as "+odown". It is one of EventNames.
	Name string
	// Kind is the role of that server: "master", "slave" or "sentinel"; empty for the Sentinel itself.
	Kind string
	// Address is the server that the event concerns, if any. For +switch-master it is the new master.
	Address string
	// Master is host:port of the master at that moment, and the old one of a +switch-master; empty if not said.
	Master string
	// Epoch is the newest that this Sentinel has named.
	Epoch uint64
	// Elapsed is the time since the failover of this master began: since the first +odown or +try-failover that any
	// Sentinel announced. It is 0 outside of a failover.
	Elapsed time.Duration
}

// OtherEvent is the name of every event that is not in the list below.
const OtherEvent = "other"

// The events that something here depends on.
const (
	downEvent     = "+sdown"
	agreedEvent   = "+odown"
	upEvent       = "-odown"
	tryEvent      = "+try-failover"
	promotedEvent = "+promoted-slave"
	switchEvent   = "+switch-master"
	epochEvent    = "+new-epoch"
	voteEvent     = "+vote-for-leader"
	updateEvent   = "+config-update-from"
)

// eventNames are the events of sentinel.c in Redis 7.0 that say something about a master, its failover or the Sentinel.
var eventNames = []string{
	downEvent, "-sdown", agreedEvent, upEvent, epochEvent, tryEvent, voteEvent, "+elected-leader", "+selected-slave",
	promotedEvent, "+failover-state-reconf-slaves", "+slave-reconf-sent", "+slave-reconf-inprog", "+slave-reconf-done",
	"+failover-end", "+failover-end-for-timeout", switchEvent, updateEvent, "+failover-detected",
	"-failover-abort-not-elected", "-failover-abort-no-good-slave", "-failover-abort-slave-timeout",
	"-failover-abort-master-is-back", "+convert-to-slave", "+fix-slave-config", "+slave", "+sentinel", "-dup-sentinel",
	"+sentinel-address-switch", "+monitor", "-monitor", "+reset-master", "+set", "+reboot", "+tilt", "-tilt",
}

// EventNames lists the names that an Event can have.
func EventNames() []string { return append(slices.Clone(eventNames), OtherEvent) }

// IgnoresEpoch tells whether two Sentinels that announce e with different epochs mean the same thing. One of them may
// have raised its epoch already.
func (e Event) IgnoresEpoch() bool {
	return slices.Contains([]string{downEvent, "-sdown", agreedEvent, upEvent, switchEvent, epochEvent}, e.Name)
}

// parseEvent reads a message. It also returns the name of the master that the event is about; it is empty if the event
// concerns the Sentinel as a whole.
func parseEvent(channel, payload string) (e Event, master string) {
	e.Name = OtherEvent
	if slices.Contains(eventNames, channel) {
		e.Name = channel
	}
	words := strings.Fields(payload)
	switch {
	case channel == switchEvent && len(words) == 5:
		e.Kind, master = "master", words[0]
		e.Master, _ = joinAddress(words[1], words[2])
		e.Address, _ = joinAddress(words[3], words[4])
	case channel == epochEvent && len(words) > 0:
		e.Epoch, _ = strconv.ParseUint(words[0], 10, 64)
	case channel == voteEvent && len(words) == 2:
		e.Epoch, _ = strconv.ParseUint(words[1], 10, 64)
	case len(words) >= 4 && words[0] == "master":
		e.Kind, master = "master", words[1]
		e.Address, _ = joinAddress(words[2], words[3])
		e.Master = e.Address
	case len(words) >= 8 && words[4] == "@" && slices.Contains([]string{"slave", "sentinel"}, words[0]):
		e.Kind, master = words[0], words[5]
		e.Address, _ = joinAddress(words[2], words[3])
		e.Master, _ = joinAddress(words[6], words[7])
	}
	return e, master
}

const (
	// maxEventDelay is how long after the end of a failover slower Sentinels may still announce events of it.
	maxEventDelay = 10 * time.Second
	// failoverSilence is how long a failover without any event is taken to go on. Sentinels try again after twice their
	// failover-timeout, which is 3 minutes by default.
	failoverSilence = 10 * time.Minute
)

// failover measures how long the Sentinels take to replace a master. Several of them announce the same failover.
type failover struct {
	master string        // that is being replaced
	began  time.Time     // the first +odown or +try-failover; zero if there was none
	heard  time.Time     // the last event of it
	took   time.Duration // until the first +switch-master, of the last failover that got so far
	ended  time.Time     // when that was
}

// note takes an event and returns the time since the failover that it belongs to began.
func (f *failover) note(e Event, now time.Time) time.Duration {
	begins := e.Kind == "master" && (e.Name == agreedEvent || e.Name == tryEvent)
	if begins && (e.Master != f.master || f.isOver(now)) {
		f.master, f.began = e.Master, now
	}
	if f.began.IsZero() || e.Master == "" || e.Master != f.master {
		return 0
	}
	f.heard = now
	elapsed := now.Sub(f.began)
	switch {
	case e.Name == upEvent:
		f.began = time.Time{}
	case e.Name == switchEvent && f.ended.Before(f.began):
		f.took, f.ended = elapsed, now
	}
	return elapsed
}

// isOver tells whether another failover of the same master may begin.
func (f *failover) isOver(now time.Time) bool {
	if f.began.IsZero() || now.Sub(f.heard) > failoverSilence {
		return true
	}
	return !f.ended.Before(f.began) && now.Sub(f.ended) > maxEventDelay
}
