// Package top finds the buckets of each policy that were charged or denied the most, in bounded memory.
//
// A Tracker keeps one Space-Saving summary (Metwally et al., 2005) per policy, Kind and minute. A Report merges the
// minutes, and Merge merges the reports of replicas in the same way. Buckets are known only by their hashes.
package top

import (
	"cmp"
	"crypto/rand"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// minutes is how many are kept, including the current one. They follow the wall clock, so that replicas agree.
	minutes = 5
	// MaxBuckets is the capacity of a summary. It is halved whenever all together could exceed maxCounters.
	MaxBuckets = 128
	// maxCounters and maxSummaries bound one minute.
	maxCounters, maxSummaries = 16384, 2048
)

// Kind says what a list counts.
type Kind string

// The kinds. Charged is in tokens, and the others are in requests.
const (
	Charged      Kind = "charged"
	Denied       Kind = "denied"
	ShadowDenied Kind = "shadow_denied"
)

// Title is the heading of such a list.
func (k Kind) Title() string {
	return map[Kind]string{Charged: "top consumers", Denied: "most denied", ShadowDenied: "shadow denials"}[k]
}

// Unit is what the numbers of such a list count.
func (k Kind) Unit() string {
	if k == Charged {
		return "tokens"
	}
	return "requests"
}

// Name identifies a list.
type Name struct {
	Domain     string `json:"domain"`
	EndpointID string `json:"endpoint_id"`
	Kind       Kind   `json:"kind"`
}

// Hash returns the hashed part of a bucket's key, rl:v1:{<hash>}<more>:<endpoint_id>:<policy_version>. There is more
// only with shard_by.
func Hash(key string) string {
	_, rest, _ := strings.Cut(key, "{")
	hash, rest, _ := strings.Cut(rest, "}")
	more, _, _ := strings.Cut(rest, ":")
	return hash + more
}

// Tracker counts by bucket. It is safe for concurrent use.
type Tracker struct {
	replica string
	seed    maphash.Seed
	started time.Time

	mu      sync.Mutex
	minutes []*minute // the oldest first; only the last one changes
}

// New returns an empty Tracker.
func New(now time.Time) *Tracker {
	return &Tracker{replica: rand.Text(), seed: maphash.MakeSeed(), started: now, minutes: []*minute{newMinute(now)}}
}

// Add counts n, which must be positive, for the bucket with this key.
func (t *Tracker) Add(now time.Time, name Name, key string, n int64) {
	hash := cmp.Or(Hash(key), "none") // A denylist also denies descriptors that have no bucket.
	id := maphash.String(t.seed, hash)
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.current(now)
	m.summary(name).add(counter{id: id, hash: hash, count: n}, m.capacity)
}

// current returns the minute to count in, and drops those that are too old.
func (t *Tracker) current(now time.Time) *minute {
	m := t.minutes[len(t.minutes)-1]
	// A slow request may bring a time in the previous minute. An earlier one means that the clock was set back.
	if age := now.Unix() - m.start.Unix(); age >= -60 && age < 60 {
		return m
	}
	m = newMinute(now)
	t.minutes = append(slices.DeleteFunc(t.minutes, func(old *minute) bool {
		age := m.start.Sub(old.start)
		return age <= 0 || age >= minutes*time.Minute
	}), m)
	return m
}

// Report returns the lists of the current minute and the four before it, with at most n buckets each.
func (t *Tracker) Report(now time.Time, n int) Report {
	t.mu.Lock()
	reports := []Report{t.current(now).report()}
	closed := slices.Clone(t.minutes[:len(t.minutes)-1])
	t.mu.Unlock()
	for _, m := range closed {
		reports = append(reports, m.report())
	}
	r := Merge(reports, n)
	r.Replica = t.replica
	if r.Since = now.Truncate(time.Minute).Add(-(minutes - 1) * time.Minute).UTC(); r.Since.Before(t.started) {
		r.Since = t.started.UTC()
	}
	return r
}

type minute struct {
	start      time.Time
	summaries  map[Name]*summary
	capacity   int  // of each summary
	incomplete bool // summaries were dropped
}

func newMinute(now time.Time) *minute {
	return &minute{start: now.Truncate(time.Minute), summaries: map[Name]*summary{}, capacity: MaxBuckets}
}

// summary returns the summary of a list, and makes room for it if it is new.
func (m *minute) summary(name Name) *summary {
	if s := m.summaries[name]; s != nil {
		return s
	}
	var s *summary
	if len(m.summaries) < maxSummaries {
		s = new(summary)
	} else {
		s = m.evict()
	}
	m.summaries[name] = s
	if len(m.summaries)*m.capacity > maxCounters {
		m.capacity /= 2
		for _, other := range m.summaries {
			other.shrink(m.capacity)
		}
	}
	return s
}

// evict removes the least used of a few summaries, and returns it empty. Map iteration starts at a random place.
func (m *minute) evict() *summary {
	var least *summary
	var leastName Name
	samples := 5
	for name, s := range m.summaries {
		if least == nil || s.uses < least.uses {
			least, leastName = s, name
		}
		if samples--; samples == 0 {
			break
		}
	}
	delete(m.summaries, leastName)
	*least, m.incomplete = summary{counters: least.counters[:0]}, true
	return least
}

func (m *minute) report() Report {
	r := Report{Since: m.start, Incomplete: m.incomplete, Lists: make([]List, 0, len(m.summaries))}
	for name, s := range m.summaries {
		l := List{Name: name, Total: s.total, OthersAtMost: s.others, Buckets: make([]Bucket, len(s.counters))}
		for i, c := range s.counters {
			l.Buckets[i] = Bucket{Hash: c.hash, Count: c.count, AtMost: c.atMost}
		}
		r.Lists = append(r.Lists, l)
	}
	return r
}

// summary has a counter for every bucket with more than total/capacity.
type summary struct {
	counters    []counter
	total, uses int64
	others      int64 // the most that a bucket without a counter can have
}

type counter struct {
	id            uint64 // a hash of hash, which is faster to compare
	count, atMost int64
	hash          string
}

// add adds c.count to its bucket. If the summary is full, a new bucket replaces the smallest.
func (s *summary) add(c counter, capacity int) {
	s.total += c.count
	s.uses++
	smallest, least := 0, s.total
	for i := range s.counters {
		old := &s.counters[i]
		if old.id == c.id {
			old.count += c.count
			old.atMost += c.count
			return
		}
		if old.atMost < least {
			smallest, least = i, old.atMost
		}
	}
	if len(s.counters) < capacity {
		c.atMost = c.count
		s.counters = append(s.counters, c)
		return
	}
	s.others, c.atMost = least, least+c.count
	s.counters[smallest] = c
}

func (s *summary) shrink(capacity int) {
	if len(s.counters) > capacity {
		slices.SortFunc(s.counters, func(a, b counter) int { return cmp.Compare(b.atMost, a.atMost) })
		s.others, s.counters = s.counters[capacity].atMost, slices.Clone(s.counters[:capacity])
	}
}
