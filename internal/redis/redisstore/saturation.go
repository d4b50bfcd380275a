package redisstore

import "time"

const (
	// A server is saturated if, for saturatedShare of a saturationPeriod, calls wait in the store because its round trips
	// wait in the server. The CPU time of Redis does not tell: with small batches, that is nearly full at half the load.
	saturationPeriod = time.Second
	saturatedShare   = 0.75
	// An epoch has a standing queue in Redis if it has leastTrips round trips, and standingShare of them were too long.
	leastTrips, standingShare = 16, 2.0 / 3
	// saturatedFor is how long that is reported. The status page counts the requests of up to so long ago.
	saturatedFor = 10 * time.Second
)

// saturation finds out whether the server is the bottleneck, and not this process or the distance between them. It is
// not safe for concurrent use.
type saturation struct {
	began  time.Time     // of this period
	queued time.Duration // in this period, on average for the connections in use
	last   time.Time     // the end of the last period in which the server was saturated

	epoch          time.Time
	trips, tooLong float64 // in that epoch
	wasStanding    bool    // in the one before
}

// note is for each round trip that has ended.
func (s *saturation) note(w *window, f flight, measured sample, now time.Time) {
	s.noteStandingQueue(w, measured.took, now)
	queued := measured.queued
	if w.isCongested(now) { // The window keeps the queue short, and the connection may never have seen it empty.
		queued = measured.took
	}
	if w.isOnlySlow(measured.took) {
		queued = 0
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

// noteStandingQueue is for a replica of a large fleet, whose floor can carry its part of a flood, so that no calls wait
// in it. It takes two epochs, because the second would count a new delay of the network as distance.
func (s *saturation) noteStandingQueue(w *window, took time.Duration, now time.Time) {
	if !w.epoch.Equal(s.epoch) {
		isStanding := s.trips >= leastTrips && s.tooLong >= standingShare*s.trips
		if isStanding && s.wasStanding {
			s.last = now
		}
		s.epoch, s.trips, s.tooLong, s.wasStanding = w.epoch, 0, 0, isStanding
	}
	if took == 0 || took >= patience(w.budget) {
		return
	}
	s.trips++
	if took > w.target() && !w.isOnlySlow(took) {
		s.tooLong++
	}
}

func (s *saturation) isSaturated(now time.Time) bool { return now.Sub(s.last) < saturatedFor }
