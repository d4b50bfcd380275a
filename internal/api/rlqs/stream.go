package rlqs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	rlqsv3 "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Bounds. Envoy copies all of its buckets whenever one changes, and with tens of thousands its main thread stands
// still. It also reports all of them in one message, which must stay below the 1 MiB of the gRPC server.
const (
	maxBuckets  = 5000      // of an Envoy
	maxIDs      = 600 << 10 // bytes, of all buckets of an Envoy
	maxID       = 1 << 10   // bytes
	maxReported = 10 * maxBuckets
	maxHolders  = 500_000 // of all Envoys
	maxStreams  = 5000
)

const (
	// lifetime is how long Envoy goes on with an assignment without this service. It is renewed after a quarter.
	lifetime = time.Hour
	// openLifetime is that of a lease that fails open. It does not refill, so Envoy's own fallback has to take over.
	openLifetime = time.Minute
	// idleTime is when a bucket without requests is given up. Until then it has an assignment if this service is gone.
	idleTime = 5 * time.Minute
)

type connection = rlqsv3.RateLimitQuotaService_StreamRateLimitQuotasServer

// stream is one Envoy's use of one domain.
type stream struct {
	server  *Server
	address string
	envoy   envoyID
	ended   bool
	domain  string
	size    int       // of the ids of the holders
	swept   time.Time // when idle buckets were last given up
	flush   func()    // sends the outbox, and ends the stream if that fails

	mu      sync.Mutex
	holders map[string]*holder // by id; only the stream's own goroutine changes it
	outbox  map[string]assignment
	unsent  int  // bytes of the ids in outbox
	sending bool // flush is running
}

// holder is a bucket of an Envoy.
type holder struct {
	stream   *stream
	id       string
	domain   *policy.Domain  // the version in which it was looked up
	expired  int             // how many overrides of that had expired then
	endpoint *limit.Endpoint // nil if no policy governs it; set under the lock of the stream
	bucket   *bucket         // nil if its assignment is fixed
	fixed    assignment
	shadow   *holder // counts for the shadow policy that runs beside this one, nil if none does
	silent   bool    // this is such a holder, whose assignments are not sent
	problem  string
	reported time.Time
	asked    time.Time // when it last reported a request

	// These are under the lock of the bucket.
	share   *Share
	tokens  int64          // that are left of its lease
	charged int64          // in the store and not yet used; negative if more was used
	saved   int64          // from the fallback limiter, for its next lease
	toSave  int64          // the most that is saved
	reason  failure.Reason // of an assignment that was made without the store, else 0

	// These are under the lock of the stream.
	assigned assignment
	renewAt  time.Time
}

// StreamRateLimitQuotas serves one Envoy until it goes, or the context of the stream ends.
func (s *Server) StreamRateLimitQuotas(conn connection) error {
	st := &stream{
		server: s, envoy: envoyOf(conn.Context()), holders: map[string]*holder{}, outbox: map[string]assignment{},
	}
	if p, ok := peer.FromContext(conn.Context()); ok {
		st.address = p.Addr.String()
	}
	if !st.tryRegister() {
		s.problem(fmt.Sprintf("More than %d Envoys want quotas of this replica: run more replicas.", maxStreams))
		return status.Error(codes.ResourceExhausted, "this replica serves too many Envoys")
	}
	defer st.close()
	// At a shutdown, the context of the stream ends while Envoy can still report. Any other end makes receive return.
	stopping := conn.Context().Done()
	ctx, end := context.WithCancelCause(context.WithoutCancel(conn.Context()))
	defer end(nil)
	// Only returning from here makes gRPC end a receive or a send that waits, so these two cannot be waited for.
	messages := make(chan []byte)
	go func() { end(st.receive(ctx, conn, messages)) }()
	st.flush = func() {
		if err := st.send(ctx, conn); err != nil {
			end(err)
		}
	}
	for {
		select {
		case message := <-messages:
			if err := st.take(message); err != nil {
				return err
			}
		case <-stopping:
			stopping = nil
			time.AfterFunc(st.stopDelay(time.Now()), func() { end(nil) })
		case <-ctx.Done():
			if errors.Is(context.Cause(ctx), io.EOF) {
				return nil
			}
			return status.Error(codes.Unavailable, "the stream has ended: report to another replica")
		}
	}
}

// tryRegister adds the stream to its server. It returns false if the server already has maxStreams.
func (st *stream) tryRegister() bool {
	s := st.server
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.streams) < maxStreams {
		s.streams[st] = true
	}
	return s.streams[st]
}

func (st *stream) close() {
	st.ended = true
	st.remove(slices.Collect(maps.Values(st.holders)))
	st.server.mu.Lock()
	defer st.server.mu.Unlock()
	delete(st.server.streams, st)
}

func (st *stream) receive(ctx context.Context, conn connection, messages chan<- []byte) error {
	for {
		var message emptypb.Empty // It keeps all fields as they came.
		if err := conn.RecvMsg(&message); err != nil {
			if status.Code(err) == codes.ResourceExhausted {
				st.server.problem("The report of an Envoy is too large, so it gets no quotas. Restart it, and " + chosenByClients)
			}
			return err
		}
		select {
		case messages <- message.ProtoReflect().GetUnknown():
		case <-ctx.Done():
			return nil
		}
	}
}

// send sends all that has gathered in one message. The more buckets Envoy has to copy for each, the longer it pauses.
// It returns when the outbox is empty, so that an idle stream needs no stack for it.
func (st *stream) send(ctx context.Context, conn connection) error {
	for ctx.Err() == nil {
		st.mu.Lock()
		outbox, pause := st.outbox, time.Duration(len(st.holders))*20*time.Microsecond
		st.outbox, st.unsent, st.sending = map[string]assignment{}, 0, len(outbox) > 0
		st.mu.Unlock()
		response := &rlqsv3.RateLimitQuotaResponse{}
		for id, a := range outbox {
			response.BucketAction = a.appendActions(response.BucketAction, id)
		}
		if len(outbox) == 0 {
			break
		}
		if err := conn.Send(response); err != nil {
			return err
		}
		time.Sleep(pause)
	}
	return nil
}

const chosenByClients = "make buckets only of values that a client cannot choose: ratelimit lint finds others."

// take answers a message of reports.
func (st *stream) take(message []byte) error {
	domain, usages, err := parseReports(message)
	if st.domain = cmp.Or(st.domain, domain); err == nil && st.domain == "" {
		err = errors.New("the first message has no domain")
	}
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	set, now := st.server.cfg.Policies(), time.Now()
	if set == nil {
		return status.Error(codes.Unavailable, "no policies are loaded yet")
	}
	if used := st.server.cfg.Used; used != nil {
		used(set.Domain(st.domain))
	}
	var holders []*holder
	reports := map[*holder]*usage{}
	for i := range usages {
		if h := st.holder(usages[i], now); h != nil && reports[h] == nil {
			holders, reports[h] = append(holders, h), &usages[i]
		}
	}
	st.server.inParallel(len(holders), func(i int) { holders[i].report(set.Domain(st.domain), *reports[holders[i]], now) })
	st.sweep(now)
	return nil
}

// holder returns the stream's holder of the bucket that a report names, and creates it if necessary. If the bucket can
// get no quota, it answers the report itself and returns nil.
func (st *stream) holder(u usage, now time.Time) *holder {
	if h := st.holders[u.id]; h != nil {
		return h
	}
	s := st.server
	if u.id == "" {
		s.count(nil, u.Report, 0)
		s.problem("A bucket has no id, or one that is not UTF-8, so it can get no quota. Give it a bucket_id_builder, and " +
			chosenByClients)
		return nil
	}
	fits := len(u.id) <= maxID && len(st.holders) < maxBuckets && st.size < maxIDs && s.holders.Load() < maxHolders
	if !fits {
		s.count(nil, u.Report, 0)
		s.problem("There are too many buckets, or ids are too long, so requests are denied. Use RLS instead, or " +
			chosenByClients)
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	switch {
	case fits:
		st.holders[u.id] = &holder{stream: st, id: u.id, asked: now}
		st.size += len(u.id)
		s.holders.Add(1)
	case st.unsent > 2*maxIDs: // The Envoy does not read.
	case u.Asked() == 0:
		st.post(u.id, abandon)
	default:
		st.post(u.id, assignment{lifetime: lifetime, allowAll: s.cfg.Shadow})
	}
	return st.holders[u.id]
}

// sweep gives up idle buckets, and all without requests if there is little room. It keeps those that refuse for as long
// as there is room, because the first request of a bucket passes.
func (st *stream) sweep(now time.Time) {
	if now.Sub(st.swept) < Interval/2 {
		return
	}
	st.swept = now
	crowded := len(st.holders) > maxBuckets*4/5 || st.size > maxIDs*4/5 || st.server.holders.Load() > maxHolders*4/5
	var idle []*holder
	st.mu.Lock()
	for _, h := range st.holders {
		refuses := !h.assigned.allowAll && h.assigned.tokens == 0
		if st.unsent < maxIDs && (crowded && h.asked.Before(h.reported) || now.Sub(h.asked) > idleTime && !refuses) {
			idle = append(idle, h)
		}
	}
	st.mu.Unlock()
	st.remove(idle)
	for _, h := range idle {
		h.assign(abandon, now)
	}
}

func (st *stream) remove(holders []*holder) {
	st.server.inParallel(len(holders), func(i int) {
		holders[i].bucket.leave(holders[i])
		holders[i].dropShadow()
	})
	st.server.holders.Add(-int64(len(holders)))
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, h := range holders {
		delete(st.holders, h.id)
		st.size -= len(h.id)
	}
}

// post has an assignment sent, in place of one that still waits. The stream must be locked.
func (st *stream) post(id string, a assignment) {
	waiting, replaced := st.outbox[id]
	if !replaced {
		st.unsent += len(id)
	}
	a.fill = a.fill || waiting.fill
	st.outbox[id] = a
	if !st.sending {
		st.sending = true
		go st.flush()
	}
}

// report takes what Envoy says of the bucket, and answers it.
func (h *holder) report(domain *policy.Domain, u usage, now time.Time) {
	expired := 0
	if domain != nil {
		_, expired = domain.CountOverrides(now)
	}
	if h.reported.IsZero() || domain != h.domain || expired != h.expired {
		h.expired = expired
		h.match(domain)
	}
	if h.reported = now; u.Asked() > 0 {
		h.asked = now
	}
	if u.elapsed == 0 { // Envoy may have forgotten the bucket, and begun it again.
		h.stream.mu.Lock()
		h.renewAt = time.Time{}
		h.stream.mu.Unlock()
	}
	h.answer(u, now)
	if h.shadow != nil {
		u.Denied = 0 // The enforced policy has denied these.
		h.shadow.reported, h.shadow.asked = h.reported, h.asked
		h.shadow.answer(u, now)
	}
}

func (h *holder) answer(u usage, now time.Time) {
	if h.bucket != nil {
		h.bucket.report(h, u)
		return
	}
	h.stream.server.problem(h.problem)
	h.stream.server.count(h.endpoint, u.Report, 0)
	h.assign(h.fixed, now)
}

// match finds the policies.
func (h *holder) match(domain *policy.Domain) {
	entries := new(parser).entries([]byte(h.id))
	var matches []evaluator.Rule
	if h.domain = domain; domain != nil {
		matches = evaluator.LookupUnordered(domain, entries)
	}
	if matches == nil {
		h.stream.server.cfg.Unmatched(h.stream.domain, domain != nil, entries)
		matches = []evaluator.Rule{{}}
	}
	h.follow(matches[0])
	if len(matches) == 1 {
		h.dropShadow()
		return
	}
	if h.shadow == nil {
		h.shadow = &holder{stream: h.stream, id: h.id, silent: true}
	}
	h.shadow.follow(matches[1])
}

func (h *holder) dropShadow() {
	if h.shadow != nil {
		h.shadow.bucket.leave(h.shadow)
		h.shadow = nil
	}
}

// follow takes the bucket of a match, or a fixed assignment. If the match has no policy, all requests pass.
func (h *holder) follow(m evaluator.Rule) {
	s, p := h.stream.server, m.Policy
	var next *bucket
	var endpoint *limit.Endpoint
	h.problem, h.fixed = "", assignment{lifetime: lifetime, allowAll: true}
	if p != nil {
		endpoint = &p.Endpoint
		if field := p.NeedsQuestions(); field != "" && m.Listed() == "" {
			h.problem = fmt.Sprintf("Policy %s of domain %s has %s, which RLQS does not support, so its requests are denied. "+
				"Remove that, or use the ratelimit filter for this route.", endpoint.ID, endpoint.Domain, field)
		}
		if h.problem != "" || m.Action() == evaluator.Deny {
			h.fixed.allowAll = p.Shadow || s.cfg.Shadow
		} else if m.Action() == evaluator.Enforce {
			next = s.bucket(m)
		}
	}
	if next != nil && next == h.bucket {
		next.users.Add(-1)
		return
	}
	h.bucket.leave(h)
	h.stream.mu.Lock()
	defer h.stream.mu.Unlock()
	h.bucket, h.endpoint = next, endpoint
}

// isDue tells whether the assignment has to be renewed.
func (h *holder) isDue(now time.Time) bool {
	h.stream.mu.Lock()
	defer h.stream.mu.Unlock()
	return !now.Before(h.renewAt)
}

// assign tells Envoy, unless it knows already.
func (h *holder) assign(a assignment, now time.Time) {
	h.stream.mu.Lock()
	defer h.stream.mu.Unlock()
	if !h.silent && (a != h.assigned || !now.Before(h.renewAt)) {
		h.stream.post(h.id, a)
		a.fill = false
		h.assigned, h.renewAt = a, now.Add(a.lifetime/4)
	}
}
