package world

import (
	"maps"
	"slices"
	"time"
)

// schedule makes a fault begin and end.
func (r *run) schedule(f Fault) {
	if f.Kind.EndsProcess() {
		r.at(f.At, func() { r.replicas[f.Replica].end(f.Kind) })
		r.at(f.At+f.For, r.replicas[f.Replica].start)
		return
	}
	if f.Kind.isFailover() && r.history.Redis == Standalone || f.Kind == MoveSlots && r.history.Redis != Cluster {
		r.t.Errorf("a %s Redis cannot have the fault %s", r.history.Redis, f.Kind)
		return
	}
	m := r.redis.masters[f.Master]
	r.at(f.At, func() { m.begin(&f) })
	r.at(f.At+f.For, func() { m.end(&f) })
	if f.Kind == MoveSlots {
		r.at(f.At, func() { r.redis.moveSlots(m, f.For) })
	}
}

func (k FaultKind) isFailover() bool { return k == CrashFailover || k == FreezeFailover }

// isDelayed tells whether the packets of a master are slow now.
func (r *run) isDelayed(master int) bool {
	return slices.ContainsFunc(r.history.Faults, func(f Fault) bool {
		return f.Kind == Delay && f.Master == master && f.At <= r.now() && r.now() < f.At+f.For
	})
}

// begin starts a fault. What it does to each command is in session.execute.
func (m *master) begin(f *Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.run.trace.add(m.run.now(), "fault %s of master %d begins", f.Kind, m.index)
	s := m.server()
	s.faults = append(s.faults, f)
	switch f.Kind {
	case Restart, CrashFailover:
		s.crash()
	case RestartEmpty:
		s.crash()
		maps.DeleteFunc(m.keys, func(_ string, e entry) bool { return e.master == m })
	case FreezeFailover:
		s.isGone = true
	case Partition:
		for session := range s.sessions {
			if session.isPartitioned() {
				session.cut()
			}
		}
	default:
	}
	if f.Kind.isFailover() {
		m.loseWrites(f.Lag)
		m.sentinels.announceDown(s)
	}
}

// end ends a fault.
func (m *master) end(f *Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.run.trace.add(m.run.now(), "fault %s of master %d ends", f.Kind, m.index)
	s := m.server()
	s.faults = slices.DeleteFunc(s.faults, func(other *Fault) bool { return other == f })
	switch f.Kind {
	case Restart, RestartEmpty:
		s.listen()
	case Freeze, ClientPause:
		s.resume()
	case CrashFailover, FreezeFailover:
		m.failovers++
		m.epoch = m.nextEpoch()
		m.sentinels.announceSwitch(s, m.server())
	default:
	}
}

// loseWrites undoes the last writes, which no Redis replica has received.
func (m *master) loseWrites(lag time.Duration) {
	for _, c := range slices.Backward(m.unreplicated) {
		if c.at <= m.run.now()-lag {
			break
		}
		c.isLost = true
		for key, before := range c.overwritten {
			m.keys[key] = before
		}
	}
	m.unreplicated = nil
}
