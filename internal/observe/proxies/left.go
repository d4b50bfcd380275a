package proxies

import "time"

// callsInFlight is how long the calls of a proxy may still be decided after its connections have closed.
const callsInFlight = time.Second

// Connection carries health checks. Its values must be comparable.
type Connection interface {
	// ClosedAt is zero while the connection is open.
	ClosedAt() time.Time
	// IsEndedByService tells whether this replica has sent GOAWAY, or has dropped the connection on purpose.
	IsEndedByService() bool
}

// session is the health checks of one proxy for one domain on one connection. A proxy that is restarted has a new
// session, even if it keeps its address and its name.
type session struct {
	conn         Connection // nil if it is not known
	name, domain string
}

// end tells whether a session with this last check is over. If its proxy may have gone, leftAt is as in Status.Left.
func (s session) end(lastCheck, now time.Time) (leftAt time.Time, isOver bool) {
	switch {
	case s.conn != nil && s.conn.IsEndedByService(): // Behind a shared address, the proxy may now check another replica.
		return time.Time{}, true
	case s.conn != nil && !s.conn.ClosedAt().IsZero():
		leftAt = s.conn.ClosedAt().Add(callsInFlight)
		return leftAt, !now.Before(leftAt)
	default:
		return now, now.Sub(lastCheck) > checkTTL
	}
}

// endSessions forgets the sessions that are over, and notes when their proxies have left. The caller holds t.judging.
func (t *Tracker) endSessions(v *view, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for s, lastCheck := range t.sessions {
		u := v.uses[s.domain]
		if u != nil {
			setOnce(&u.hasGeneratedProxy)
		}
		leftAt, isOver := s.end(lastCheck, now)
		if !isOver {
			continue
		}
		delete(t.sessions, s)
		if u != nil && leftAt.After(u.leftAt) {
			u.leftAt = leftAt
		}
	}
}

// history returns Status.Generated and Status.Left. The caller holds Tracker.judging.
func (v *view) history() (generated map[string]bool, left map[string]time.Time) {
	generated, left = map[string]bool{}, map[string]time.Time{}
	for domain, u := range v.uses {
		if u.hasGeneratedProxy.Load() {
			generated[domain] = true
		}
		if !u.leftAt.IsZero() {
			left[domain] = u.leftAt
		}
	}
	return generated, left
}
