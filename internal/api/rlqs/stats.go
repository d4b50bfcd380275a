package rlqs

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// What is counted.
const (
	Admitted      = "admitted"
	Refused       = "refused"
	ShadowRefused = "shadow_refused" // admitted, and counted as that, too
	Leased        = "leased"         // tokens, not requests
)

// Count names a counter. All of it comes from the configuration or from fixed sets.
type Count struct {
	Domain, EndpointID, What string
	Reason                   failure.Reason
}

// Stats is what a Server does. It has no values of buckets, which are identities.
type Stats struct {
	// Envoys is the number of streams: an Envoy has one for each domain.
	Envoys int `json:"envoys"`
	// Assigned is in the order of domain, endpoint and Envoy.
	Assigned []Assigned `json:"assigned"`
	// Problems are those of the last minute. Each says what to do.
	Problems []string         `json:"problems"`
	Counts   map[Count]uint64 `json:"-"`
}

// Assigned is what one Envoy has of all buckets of an endpoint together.
type Assigned struct {
	Domain     string `json:"domain"`
	EndpointID string `json:"endpoint_id"`
	Envoy      string `json:"envoy"` // its address
	Buckets    int    `json:"buckets"`
	// Rate is that of its shares, in requests a second, and Tokens is the size of its leases.
	Rate   float64 `json:"rate"`
	Tokens int64   `json:"tokens"`
}

// Stats returns the numbers as they stand. It does not wait for the store.
func (s *Server) Stats() Stats {
	set := s.cfg.Policies()
	s.mu.Lock()
	maps.DeleteFunc(s.counts, func(c Count, _ uint64) bool { return c.isOfRemovedPolicy(set) })
	maps.DeleteFunc(s.problems, func(_ string, seen time.Time) bool { return time.Since(seen) > time.Minute })
	stats := Stats{Envoys: len(s.streams), Counts: maps.Clone(s.counts), Problems: slices.Sorted(maps.Keys(s.problems))}
	streams := slices.Collect(maps.Keys(s.streams))
	s.mu.Unlock()
	for _, st := range streams {
		stats.Assigned = slices.AppendSeq(stats.Assigned, maps.Values(st.assigned()))
	}
	slices.SortFunc(stats.Assigned, func(a, b Assigned) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.EndpointID, b.EndpointID), cmp.Compare(a.Envoy, b.Envoy))
	})
	return stats
}

func (c Count) isOfRemovedPolicy(set *policy.Set) bool {
	return c.EndpointID != "" && set.Domain(c.Domain).Policy(c.EndpointID) == nil
}

// assigned adds up what an Envoy has, by endpoint id.
func (st *stream) assigned() map[string]Assigned {
	st.mu.Lock()
	defer st.mu.Unlock()
	sums := map[string]Assigned{}
	for _, h := range st.holders {
		if h.endpoint == nil {
			continue
		}
		sum := sums[h.endpoint.ID]
		sum.Domain, sum.EndpointID, sum.Envoy = h.endpoint.Domain, h.endpoint.ID, st.address
		sum.Buckets++
		if sum.Rate += float64(h.assigned.perHour) / time.Hour.Seconds(); h.assigned.perHour == 0 {
			sum.Tokens += int64(h.assigned.tokens)
		}
		sums[h.endpoint.ID] = sum
	}
	return sums
}

// count counts a report by the reasons of the decision table. WithoutStore is that of the assignment, 0 if the store
// had a part in it. The endpoint is nil for a bucket without a policy.
func (s *Server) count(e *limit.Endpoint, r Report, withoutStore failure.Reason) {
	admitted, refused := failure.Allowed, cmp.Or(withoutStore, failure.RateLimited)
	if withoutStore != 0 && e.FailMode == limit.FailOpen {
		admitted, refused = withoutStore, failure.EmergencyLocalLimit
	}
	s.add(countOf(e, Admitted, admitted), r.Allowed)
	s.add(countOf(e, Refused, refused), r.Denied)
}

func countOf(e *limit.Endpoint, what string, reason failure.Reason) Count {
	if e == nil {
		return Count{policy.OtherDomain, "", what, reason}
	}
	return Count{e.Domain, e.ID, what, reason}
}

func (s *Server) add(c Count, n int64) {
	if n > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.counts[c] += uint64(n)
	}
}

// problem notes one, unless the text is empty. The text must have nothing that a client has chosen.
func (s *Server) problem(text string) {
	if text == "" {
		return
	}
	s.mu.Lock()
	isNew := time.Since(s.problems[text]) > time.Minute
	s.problems[text] = time.Now()
	s.mu.Unlock()
	if isNew {
		s.cfg.Warn(text)
	}
}
