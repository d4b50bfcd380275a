package agree_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// What becomes of a body that is sent in parts.
const (
	arrivesWhole = "arrives whole"
	arrivesCut   = "arrives cut"
	isRejected   = "gets 403"
)

// bodyCase is a row of "Request bodies" in the reference.
type bodyCase struct {
	name    string
	filters []neighbor
	size    int
	// right is the result without limits. With them, it is wrong at the harmful timing.
	right, wrong string
	harmful      timing
}

var bodyCases = []bodyCase{
	{"Wasm", []neighbor{firewall}, 20000, isRejected, arrivesWhole, afterCall},
	{"STREAMED", []neighbor{processor("STREAMED", 0)}, 2000, arrivesWhole, arrivesCut, duringCall},
	{"bandwidth_limit", []neighbor{throttle, cors}, 60000, arrivesWhole, arrivesCut, duringCall},
}

// listener returns a neighborhood that gets the body of the case at these timings.
func (c bodyCase) listener(seed int, at ...timing) *neighborhood {
	n := &neighborhood{
		seed: uint64(seed), filters: slices.Clone(c.filters), replies: "{}",
		routes:   []string{"{match: {prefix: /}, route: {cluster: backend}}"},
		policies: []string{"{endpoint_id: p, match: {path: /login}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}"},
	}
	for _, when := range at {
		n.visits = append(n.visits, visit{
			path: "/orders", size: c.size, isForbidden: c.right == isRejected, isHTTP2: true, timing: when,
			// Without a trailer, Envoy 1.40 spares a body if the throttle's timer happens to fire just before the call ends.
			hasTrailer: slices.Contains(c.filters, throttle),
		})
	}
	return n
}

func (c bodyCase) want(t *testing.T, records map[string]record, n *neighborhood, want string) {
	t.Helper()
	for i, v := range n.visits {
		r, got := records[fmt.Sprint(n.seed, " ", i)], arrivesCut
		if r["response status"] != "200" {
			got = "gets " + r["response status"]
		} else if r["backend body"] == digest(v.body()) {
			got = arrivesWhole
		}
		if got != want {
			t.Errorf("%s: a body that ends %s %s, want that it %s: %v", c.name, v.timing, got, want, r)
		}
	}
}

func TestBodies_AreHarmedOnlyWithoutTheRemedies(t *testing.T) {
	if testing.Short() {
		t.Skip("needs Envoy")
	}
	var original, harmed, mended []*neighborhood
	for i, c := range bodyCases {
		original = append(original, c.listener(100+i, timings...))
		harmed = append(harmed, c.listener(200+i, c.harmful))
		mended = append(mended, c.listener(300+i, timings...))
	}
	s := newStreet(t, slices.Concat(original, harmed, mended), tally{})
	files := s.filesOf(s.original)
	for i := range bodyCases {
		config, _ := s.generate(t, harmed[i])
		// This throttle still has most of the body when the call ends, however busy the machine is.
		files[harmed[i]] = strings.ReplaceAll(config, "limit_kbps: 500", "limit_kbps: 1")
		files[mended[i]] = s.mend(t, mended[i])
	}
	records := s.serve(t, files)
	for i, c := range bodyCases {
		c.want(t, records, original[i], c.right)
		c.want(t, records, harmed[i], c.wrong)
		c.want(t, records, mended[i], c.right)
	}
}

// No listener has a buffer here. After the call, the client ends its body only when the backend has the request.
func TestBodies_StreamIfTheLimitsHaveAListenerOfTheirOwn(t *testing.T) {
	if testing.Short() {
		t.Skip("needs Envoy")
	}
	for _, limitsAreOuter := range []bool{true, false} {
		var outer, plain, limited []*neighborhood
		for i, c := range bodyCases {
			front, back := c.listener(100+i, timings...), c.listener(200+i)
			front.routes = []string{fmt.Sprintf("{match: {prefix: /}, route: {cluster: seed%d}}", back.seed)}
			withLimits, withFilters := back, front
			if limitsAreOuter {
				withLimits, withFilters = front, back
			}
			withLimits.filters = nil
			outer, plain, limited = append(outer, front), append(plain, withFilters), append(limited, withLimits)
		}
		s := newStreet(t, slices.Concat(plain, limited), tally{})
		files := s.filesOf(s.original)
		for i, n := range limited {
			config, _ := s.generate(t, n)
			// The domain tells the relay whose schedule a call has.
			files[n] = regexp.MustCompile(`(domain: "?seed)\d+`).ReplaceAllString(config, fmt.Sprint("${1}", outer[i].seed))
		}
		records := s.serve(t, files)
		for i, c := range bodyCases {
			c.want(t, records, outer[i], c.right)
		}
	}
}
