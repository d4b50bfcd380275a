package telemetry

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/proxies"
)

// WatchProxies shows what (*proxies.Tracker).Status returns.
func WatchProxies(reg prometheus.Registerer, status func() proxies.Status) {
	reg.MustRegister(collector(func(emit emit) {
		for c, n := range status().Counts {
			emit(proxyCount, float64(n), c.Domain, c.State.String())
		}
	}))
}

// ProxyLog logs when proxies become stale in some way, and when none is any longer. All proxies that are stale in the
// same way share a line. It is safe for concurrent use.
type ProxyLog struct {
	log    zerolog.Logger
	status func() proxies.Status

	mu            sync.Mutex
	logged        map[string]proxies.Group // by their keys
	unused        map[string]bool          // the domains that were logged as such
	wasIncomplete bool
}

// NewProxyLog returns a ProxyLog of what (*proxies.Tracker).Status returns.
func NewProxyLog(log zerolog.Logger, status func() proxies.Status) *ProxyLog {
	return &ProxyLog{log: log, status: status}
}

// Run calls Update every second until ctx ends.
func (l *ProxyLog) Run(ctx context.Context) {
	next := time.NewTicker(time.Second)
	defer next.Stop()
	for {
		select {
		case <-next.C:
			l.Update()
		case <-ctx.Done():
			return
		}
	}
}

// Update logs what has changed since its last call.
func (l *ProxyLog) Update() {
	l.mu.Lock()
	defer l.mu.Unlock()
	status, now := l.status(), map[string]proxies.Group{}
	for _, g := range status.Stale {
		if _, isLogged := l.logged[g.Key()]; !isLogged {
			l.logStale(g)
		}
		now[g.Key()] = g
	}
	for key, g := range l.logged {
		switch _, remains := now[key]; {
		case remains:
		case g.State == proxies.DerivedDescriptors: // Only traffic shows it, so each quiet spell would cause two lines.
			now[key] = g
		case status.MoreStale == 0 && status.Counts[proxies.Count{Domain: g.Domain, State: g.State}] == 0:
			l.log.Info().Str("domain", g.Domain).Stringer("state", g.State).Msg("proxies are no longer in this state")
		}
	}
	if status.Incomplete && !l.wasIncomplete {
		l.log.Warn().Msg("too many proxies to track: stale ones may go unnoticed")
	}
	l.logged, l.wasIncomplete = now, status.Incomplete
	l.logUnused(status.Unused)
}

func (l *ProxyLog) logUnused(domains []proxies.Unused) {
	now := map[string]bool{}
	for _, d := range domains {
		if now[d.Domain] = true; !l.unused[d.Domain] {
			l.log.Warn().Str("domain", d.Domain).Strs("files", d.Files).Str("remedy", proxies.UnusedRemedy).
				Msg("no proxy uses this domain, and no other client has so far")
		}
	}
	for domain := range l.unused {
		if !now[domain] {
			l.log.Info().Str("domain", domain).Msg("the unused domain is in use now, or was removed")
		}
	}
	l.unused = now
}

func (l *ProxyLog) logStale(g proxies.Group) {
	level := zerolog.WarnLevel
	if g.State.MissesLimits() {
		level = zerolog.ErrorLevel
	}
	line := l.log.WithLevel(level).
		Str("domain", g.Domain).
		Stringer("state", g.State).
		Stringer("proxy", g.Proxies[0]).
		Int("proxies", g.Count)
	if len(g.Gaps) > 0 {
		line.Interface("gaps", g.Gaps).Int("more_gaps", g.MoreGaps)
	}
	line.Str("remedy", g.Remedy).Msg("a proxy " + g.Text)
}
