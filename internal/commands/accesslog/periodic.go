package accesslog

import (
	"hash/maphash"
	"net/http"
	"sync"
	"time"
)

// With access_log_options, Envoy logs a request when it begins, when its tunnel is open, or periodically, and again at
// its end. All those lines have the same start, and so meet in the sorted buffer.

// A client can send one request ID twice within a millisecond. So a line that may be the last of its request counts as
// an earlier one only if it is at least as old as a short flush interval. Without an ID, only ages that differ by
// suspiciousGap are a sign.
const (
	shortestFlush = 100 * time.Millisecond
	suspiciousGap = 500 * time.Millisecond
)

// progress is what tells the lines of one request from those of others.
type progress struct {
	// identity is a hash of the request's ID, method, host, path and client.
	identity uint64
	// age is the duration. If the log has none, it is how much later than this request another has begun.
	age                time.Duration
	hasID, hasDuration bool
	// isOpen is true if the line shows no response yet, or a tunnel.
	isOpen bool
}

// mayBeUnfinished tells whether Envoy may have written the line before the end of its request.
func (p progress) mayBeUnfinished() bool { return p.isOpen || p.age >= shortestFlush || !p.hasDuration }

var identitySeed = maphash.MakeSeed()

// progressOf describes the current line. Newest is the latest start in its input so far.
func (p *parser) progressOf(r *Request, newest int64) progress {
	f := p.fields
	var hash maphash.Hash
	hash.SetSeed(identitySeed)
	_, _ = hash.Write(f[atRequestID].text) // It never fails.
	for _, text := range [...]string{r.Method, r.Host, r.Path, r.Client} {
		_, _ = hash.WriteString(text)
	}
	hasNoEnd := f[atStatus].logged && r.Status == 0 && r.Details == "" && len(f[atFlags].text) == 0
	made := progress{
		identity: hash.Sum64(), age: r.Duration, hasID: len(f[atRequestID].text) > 0,
		hasDuration: len(f[atDuration].text) > 0, isOpen: hasNoEnd || r.Status == http.StatusSwitchingProtocols,
	}
	if !made.hasDuration {
		made.age = time.Duration(newest-r.Start) * time.Microsecond
	}
	return made
}

// line is one of an input, among those with the same start.
type line struct {
	layout   *layout
	identity uint64
}

// withoutEarlierLines keeps only the last line of each request. The entries must be sorted, and are reused.
func (b *buffer) withoutEarlierLines(entries []entry) []entry {
	kept := entries[:0]
	var positions map[line]int // in kept, for the current start
	// Only a log with repeated lines needs this map. It is made before a line is dropped, so entries is still intact.
	reused := sync.OnceValue(func() map[line]bool { return reusedIDs(entries) })
	for i, e := range entries {
		if len(kept) > 0 && kept[len(kept)-1].start != e.start {
			positions = nil
		}
		own := line{e.layout, e.identity}
		switch at, isRepeated := positions[own]; {
		case !isRepeated || !kept[at].mayBeUnfinished():
		case e.hasID && !reused()[own]:
			kept[at] = e
			b.continued++
			continue
		case e.hasFraction && (kept[at].isOpen || e.age-kept[at].age >= suspiciousGap):
			b.perhapsContinued++
		}
		if mayContinue := i+1 < len(entries) && entries[i+1].start == e.start; mayContinue {
			if positions == nil {
				positions = map[line]int{}
			}
			positions[own] = len(kept)
		}
		kept = append(kept, e)
	}
	return kept
}

// reusedIDs finds the lines whose request ID appears with several start times, as when a client always sends the same.
func reusedIDs(entries []entry) map[line]bool {
	starts, found := map[line]int64{}, map[line]bool{}
	for _, e := range entries {
		own := line{e.layout, e.identity}
		if start, isKnown := starts[own]; isKnown && start != e.start {
			found[own] = true
		}
		starts[own] = e.start
	}
	return found
}
