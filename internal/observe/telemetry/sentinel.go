package telemetry

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/redis/sentinel"
)

const (
	// sentinelEcho is how long after the first Sentinel others may announce the same event.
	sentinelEcho = 10 * time.Second
	// sentinelEchoes is how many events are remembered for that, and so how many are logged within that time at most. A
	// failover has a few dozen.
	sentinelEchoes = 256
)

// SentinelLog logs and counts what a sentinel.Watcher reports. What several Sentinels announce is logged once.
type SentinelLog struct {
	log    zerolog.Logger
	events *prometheus.CounterVec

	mu     sync.Mutex
	logged map[sentinelEvent]time.Time
}

// sentinelEvent is what makes two announcements the same.
type sentinelEvent struct {
	name, address, master string
	epoch                 uint64
}

// NewSentinelLog returns a writer of such lines. Every event that has a name of its own has a series from the start.
func NewSentinelLog(log zerolog.Logger, reg prometheus.Registerer) *SentinelLog {
	l := &SentinelLog{log: log, events: sentinelEventsTotal.counterVec(reg), logged: map[sentinelEvent]time.Time{}}
	for _, name := range sentinel.EventNames() {
		l.events.WithLabelValues(name)
	}
	return l
}

// Observe takes a notice (sentinel.Config.Observe).
func (l *SentinelLog) Observe(notice sentinel.Notice) {
	switch n := notice.(type) {
	case sentinel.Event:
		l.events.WithLabelValues(n.Name).Inc()
		if l.isNew(n, time.Now()) {
			l.event(n)
		}
	case sentinel.Switch:
		l.switched(n)
	case sentinel.Quorum:
		line := l.log.Info()
		if !n.OK {
			line = l.log.Warn()
		}
		line.Bool("ok", n.OK).Str("text", n.Text).Msg("quorum of the Sentinels")
	case sentinel.Contact:
		if n.Problem == "" {
			l.log.Info().Str("sentinel", n.Sentinel).Msg("Sentinel answers")
		} else {
			l.log.Warn().Str("sentinel", n.Sentinel).Str("error", n.Problem).Msg("Sentinel cannot be used")
		}
	}
}

func (l *SentinelLog) event(e sentinel.Event) {
	line := l.log.WithLevel(levelOf(e)).Str("event", e.Name).Str("sentinel", e.Sentinel).Uint64("epoch", e.Epoch)
	if e.Kind != "" {
		line.Str("kind", e.Kind).Str("address", e.Address).Str("master", e.Master)
	}
	if e.Elapsed > 0 {
		line.Stringer("elapsed", e.Elapsed)
	}
	line.Msg("Sentinel event")
}

// levelOf is a warning for everything that changes the master, or may do so.
func levelOf(e sentinel.Event) zerolog.Level {
	switch {
	case e.Name == sentinel.OtherEvent:
		return zerolog.DebugLevel
	case strings.HasPrefix(e.Name, "-failover-abort"), e.Name == "+tilt":
		return zerolog.WarnLevel
	case e.Kind != "master":
		return zerolog.InfoLevel
	case e.Name == "+sdown", e.Name == "+odown", e.Name == "+try-failover", e.Name == "+switch-master":
		return zerolog.WarnLevel
	default:
		return zerolog.InfoLevel
	}
}

// isNew tells whether e is to be logged: no Sentinel has announced it just now, and there were not too many others.
func (l *SentinelLog) isNew(e sentinel.Event, now time.Time) bool {
	key := sentinelEvent{name: e.Name, address: e.Address, master: e.Master, epoch: e.Epoch}
	if e.IgnoresEpoch() {
		key.epoch = 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if at, logged := l.logged[key]; logged && now.Sub(at) < sentinelEcho {
		return false
	}
	if len(l.logged) >= sentinelEchoes {
		maps.DeleteFunc(l.logged, func(_ sentinelEvent, at time.Time) bool { return now.Sub(at) >= sentinelEcho })
	}
	if len(l.logged) >= sentinelEchoes {
		return false // no Sentinel may flood the log
	}
	l.logged[key] = now
	return true
}

func (l *SentinelLog) switched(s sentinel.Switch) {
	line := l.log.Info()
	if s.From != "" {
		line = l.log.Warn().Str("from", s.From)
	}
	line.Str("to", s.To)
	if s.Epoch > 0 {
		line.Uint64("epoch", s.Epoch)
	}
	if s.Took > 0 {
		line.Stringer("took", s.Took)
	}
	line.Msg("master named by Sentinels")
}
