package redisstore

import "time"

const (
	// A server is saturated if, for saturatedShare of a saturationPeriod, calls wait in the store because its round trips
	// wait in the server. The CPU time of Redis does not tell: with small batches, that is nearly full at half the load.
	saturationPeriod = time.Second
	saturatedShare   = 0.75
	// saturatedFor is how long that is reported. The status page counts the requests of up to so long ago.
	saturatedFor = 10 * time.Second
)

// saturation finds out whether the server is the bottleneck, and not this process or the distance between them. It is
// not safe for concurrent use.
type saturation struct {
	began  time.Time     // of this period
	queued time.Duration // in this period, on average for the connections in use
	last   time.Time     // the end of the last period in which the server was saturated
}

// note is for each round trip that has ended.
func (s *saturation) note(w *window, f flight, measured sample, now time.Time) {
	queued := measured.queued
	if w.isCongested(now) { // The window keeps the queue short, and the connection may never have seen it empty.
		queued = measured.took
	}
	if f.isFull && measured.took < patience(w.budget) { // A server that hangs is not saturated.
		s.queued += queued / time.Duration(w.roundTrips(w.size))
	}
	if length := now.Sub(s.began); length >= saturationPeriod {
		if ratio(s.queued, length) >= saturatedShare {
			s.last = now
		}
		s.began, s.queued = now, 0
	}
}

func (s *saturation) isSaturated(now time.Time) bool { return now.Sub(s.last) < saturatedFor }
