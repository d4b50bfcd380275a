package world

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"sync"
	"time"
)

// call is one EVALSHA with charges, and what has become of it.
type call struct {
	session  *session
	keys     []string
	argument string

	arrived      time.Duration // when the server read it
	at           time.Duration // when the server ran it or dropped it
	reply        any           // a string or an encoded error; nil if the server has not run it
	replyArrives time.Duration
	overwritten  map[string]entry // what each key that it has written held before

	isUnanswered bool // A fault keeps the reply from the service for ever.
	isLost       bool // A failover has undone its writes.
}

// isOfRequests is false for the calls by which the service tests a server.
func (c *call) isOfRequests() bool { return c.argument != "" && strings.HasPrefix(c.keys[0], "rl:v1:") }

// reviewCalls returns the doubts and the trace, at the end of a run.
func (r *run) reviewCalls() (doubts []Doubt, trace []string) {
	r.redis.mu.Lock()
	defer r.redis.mu.Unlock()
	var owners bucketOwners
	for _, c := range r.redis.calls {
		if c.session.replica == noReplica {
			continue
		}
		c.isUnanswered = c.isUnanswered || r.replicas[c.session.replica].diedBeforeReply(c)
		if !c.isUnanswered && !c.isLost && r.trace == nil {
			continue
		}
		if owners == nil {
			owners = r.bucketOwners()
		}
		doubts = append(doubts, c.doubts(owners)...)
		r.trace.addCall(c, owners)
	}
	slices.SortStableFunc(doubts, func(a, b Doubt) int { return cmp.Compare(a.At, b.At) })
	return doubts, r.trace.text()
}

// slowChecks returns those of the run, at its end.
func (r *run) slowChecks() (all []SlowCheck) {
	r.redis.mu.Lock()
	defer r.redis.mu.Unlock()
	owners := sync.OnceValue(r.bucketOwners)
	for _, c := range r.redis.calls {
		results, isDecided := c.reply.(string)
		if !isDecided || c.at == c.arrived || c.isLost || !c.isOfRequests() {
			continue
		}
		for _, request := range c.requests() {
			var charged []SlowCheck
			hasRoom := true
			for _, b := range request {
				for range b.limits {
					hasRoom, results = hasRoom && results[0] == resultRoom && b.role != roleDenies, results[resultSize:]
				}
				for _, o := range owners().of(b.key) {
					charged = append(charged, SlowCheck{c.arrived, c.at, c.session.replica, o.user, o.policy})
				}
			}
			if hasRoom {
				all = append(all, charged...)
			}
		}
	}
	return all
}

// diedBeforeReply tells whether the process that has made a call was killed before the reply reached it.
func (r *replica) diedBeforeReply(c *call) bool {
	i := slices.IndexFunc(r.deaths, func(at time.Duration) bool { return at >= c.session.opened })
	return i >= 0 && r.deaths[i] <= c.replyArrives
}

// doubts has one Doubt for each request of the call and each of its policies, if the call is in doubt.
func (c *call) doubts(owners bucketOwners) (all []Doubt) {
	_, isDecided := c.reply.(string)
	for _, request := range c.requests() {
		var seen []owner
		for _, b := range request {
			_, isWritten := c.overwritten[b.key]
			isInDoubt := c.isUnanswered || c.isLost && isWritten
			for _, o := range owners.of(b.key) {
				if !isInDoubt || slices.Contains(seen, o) {
					continue
				}
				seen = append(seen, o)
				all = append(all, Doubt{
					At: c.at, User: o.user, Policy: o.policy,
					HasRun: isDecided && !c.isLost, IsLostInFailover: c.isLost && !c.isUnanswered,
				})
			}
		}
	}
	return all
}

// bucketCharge is what a request asks of one bucket. scripts/argument.go describes the encoding and the numbers.
type bucketCharge struct {
	key             string
	role, operation byte
	prefetch        int64
	limits          []limitCharge
}

type limitCharge struct {
	action byte
	amount int64
}

const (
	placeLast      = 2
	roleDenies     = 3
	operationReset = 2
	resultRoom     = 1
)

// requests decodes the argument of the script.
func (c *call) requests() (all [][]bucketCharge) {
	const bucketSize, limitSize = 22, 45 // without their labels and calendars
	b := []byte(c.argument)
	number := func(at int) int64 { return int64(math.Float64frombits(binary.LittleEndian.Uint64(b[at:]))) }
	var request []bucketCharge
	for _, key := range c.keys {
		charge := bucketCharge{key: key, role: b[0], operation: b[2], prefetch: number(3)}
		place, limits := b[1], b[19]
		b = b[bucketSize+int(binary.LittleEndian.Uint16(b[20:])):]
		for range limits {
			charge.limits = append(charge.limits, limitCharge{action: b[2], amount: number(36)})
			b = b[limitSize+int(b[44]):]
		}
		if request = append(request, charge); place == placeLast {
			all, request = append(all, request), nil
		}
	}
	return all
}
