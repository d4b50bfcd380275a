package rlqs_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	rlqsv3 "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/honestlimit/ratelimit/internal/api/rlqs"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// mesh is Envoys, replicas and their store, in the time of a bubble. test/quotas holds its Envoys against real ones.
type mesh struct {
	*testing.T
	set       atomic.Pointer[policy.Set]
	memory    *memstore.Store
	away      atomic.Bool // the store
	unmatched atomic.Int64
	replicas  []*replica
	envoys    []*envoy
	steps     int
	turn      int // counts the requests of steady
}

const stepsPerSecond, stepsPerReport = 20, 100

// simulate plays with a policy that has these fields. The reports of the Envoys are spread evenly.
func simulate(t *testing.T, fields string, replicas, envoys int, play func(*mesh)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &mesh{T: t}
		m.memory, _ = memstore.New(memstore.Config{})
		m.load(fields)
		for range replicas {
			m.replicas = append(m.replicas, m.newReplica())
		}
		for i := range envoys {
			m.envoys = append(m.envoys, &envoy{
				mesh: m, replica: i % replicas, phase: i * stepsPerReport / envoys, buckets: map[string]*tokens{},
				address: fmt.Sprintf("10.0.%d.%d", i/256, i%256),
			})
		}
		t.Cleanup(func() { time.Sleep(time.Second) }) // Streams end their pauses.
		play(m)
	})
}

func (m *mesh) load(fields string, overrides ...string) {
	set, err := policy.Parse("mesh.yaml", []byte(`{domain: mesh, policies: [
  {endpoint_id: search, descriptor: [{key: tenant, value: "a*"}, {key: endpoint_id, value: search}], `+fields+`},
  {endpoint_id: blocked, descriptor: [{key: endpoint_id, value: search}, {key: tenant, value: abuser}], always: deny}],
  overrides: [`+strings.Join(overrides, ",")+`]}`))
	if err != nil {
		m.Fatal(err)
	}
	m.set.Store(set)
}

func (m *mesh) policy() *policy.Policy { return m.set.Load().Domain("mesh").Policies()[1] }

// ask decides a request of acme as the other protocol does.
func (m *mesh) ask(cost int64) limit.Result { return m.askFor("acme", cost) }

func (m *mesh) askFor(tenant string, cost int64) limit.Result {
	key := m.policy().BucketKey([]policy.Entry{{Key: "tenant", Value: tenant}, {Key: "endpoint_id", Value: "search"}})
	results := make([]limit.Result, 1)
	m.memory.Decide([]limit.Charge{{Op: limit.Spend, Key: key, Limits: m.policy().Limits, Cost: cost}}, results)
	return results[0]
}

// step lets some time pass, in which the Envoys report whose turn it is.
func (m *mesh) step() {
	time.Sleep(time.Second / stepsPerSecond)
	synctest.Wait()
	m.steps++
	for _, e := range m.envoys {
		if m.steps%stepsPerReport == e.phase && (e.conn != nil || len(e.buckets) > 0) {
			e.report(e.buckets, true)
		}
	}
}

// run sends so many requests of acme a second to each Envoy, and returns how many were admitted in each second.
func (m *mesh) run(seconds int, rates ...int) []int {
	admitted := make([]int, seconds)
	for step := range seconds * stepsPerSecond {
		for i, rate := range rates {
			admitted[step/stepsPerSecond] += m.envoys[i].send("acme", rate*(step+1)/stepsPerSecond-rate*step/stepsPerSecond)
		}
		m.step()
	}
	return admitted
}

func sum(list []int) (n int) {
	for _, each := range list {
		n += each
	}
	return n
}

func (m *mesh) within(what string, got, low, high int) {
	m.Helper()
	if got < low || got > high {
		m.Errorf("%s: %d, want %d to %d", what, got, low, high)
	}
}

type replica struct {
	*rlqs.Server
	mesh    *mesh
	ctx     context.Context
	kill    context.CancelFunc
	latency time.Duration // of each call to the store
}

func (m *mesh) newReplica() *replica {
	r := m.newDistantReplica(0)
	go r.Run(r.ctx)
	return r
}

// newDistantReplica returns a replica that only answers reports. Run would wait for the lock of a bucket whose call to
// the store is under way, and the time of a bubble does not pass while a goroutine waits for a lock.
func (m *mesh) newDistantReplica(latency time.Duration) *replica {
	r, limiter := &replica{mesh: m, latency: latency}, emergency.New()
	limiter.Configure([]*limit.Endpoint{&m.policy().Endpoint})
	r.ctx, r.kill = context.WithCancel(m.Context())
	r.Server = rlqs.New(rlqs.Config{
		Policies: m.set.Load, Store: r, Emergency: limiter, Warn: func(string) {}, MemoryLimit: 8 << 20,
		Unmatched: func(string, bool, []policy.Entry) { m.unmatched.Add(1) },
		Panicked:  func(v any, stack []byte) { m.Errorf("%v\n%s", v, stack) },
	})
	return r
}

// stop shuts a replica down gracefully.
func (m *mesh) stop(replica int) {
	for _, e := range m.envoys {
		if e.replica == replica {
			e.move(replica)
		}
	}
	m.replicas[replica].kill()
}

// Submit implements failure.Store. A replica that was killed gives nothing back.
func (r *replica) Submit(c *failure.Call) {
	time.Sleep(r.latency)
	if r.mesh.away.Load() || r.ctx.Err() != nil {
		c.Fail(failure.CauseDial)
		return
	}
	r.mesh.memory.Submit(c)
}

// envoy does what Envoy's filter does, with the default of admitting what has no assignment.
type envoy struct {
	mesh           *mesh
	replica, phase int
	address        string // in x-forwarded-for; empty if it sends none
	conn           *connection

	mu      sync.Mutex
	buckets map[string]*tokens // by tenant
	logged  int                // Envoy logs a line for each token bucket that it is sent.
}

type tokens struct {
	labtest.QuotaBucket
	reported        time.Time
	allowed, denied uint64
}

// send sends requests one after the other, and returns how many were admitted.
func (e *envoy) send(tenant string, n int) (admitted int) {
	if n == 0 {
		return 0
	}
	e.mu.Lock()
	b := e.buckets[tenant]
	if b == nil {
		b = &tokens{allowed: 1, reported: time.Now()}
		e.buckets[tenant] = b
		e.mu.Unlock()
		time.Sleep(time.Duration(len(e.buckets)) * 20 * time.Microsecond) // The answer comes before the next request.
		e.report(map[string]*tokens{tenant: b}, e.conn == nil)
		return 1 + e.send(tenant, n-1)
	}
	defer e.mu.Unlock()
	admitted = b.Take(n, time.Now())
	b.allowed, b.denied = b.allowed+uint64(admitted), b.denied+uint64(n-admitted)
	return admitted
}

// report drops the counts if there is no stream. Only the first and the periodic reports may open one.
func (e *envoy) report(buckets map[string]*tokens, mayConnect bool) {
	reports := &rlqsv3.RateLimitQuotaUsageReports{Domain: "mesh"}
	e.mu.Lock()
	for tenant, b := range buckets {
		reports.BucketQuotaUsages = append(reports.BucketQuotaUsages, &rlqsv3.RateLimitQuotaUsageReports_BucketQuotaUsage{
			BucketId:    &rlqsv3.BucketId{Bucket: map[string]string{"endpoint_id": "search", "tenant": tenant}},
			TimeElapsed: durationpb.New(time.Since(b.reported).Truncate(time.Second)), NumRequestsAllowed: b.allowed, NumRequestsDenied: b.denied,
		})
		b.allowed, b.denied, b.reported = 0, 0, time.Now()
	}
	e.mu.Unlock()
	message, _ := proto.Marshal(reports)
	if mayConnect || e.conn.ctx.Err() == nil {
		e.write(message)
	}
}

func (e *envoy) write(message []byte) {
	if e.conn == nil || e.conn.ctx.Err() != nil {
		r, conn := e.mesh.replicas[e.replica], &connection{envoy: e, messages: make(chan []byte, 1)}
		if r.ctx.Err() != nil {
			return
		}
		conn.ctx, conn.end = context.WithCancel(r.ctx)
		if e.address != "" {
			conn.ctx = metadata.NewIncomingContext(conn.ctx, metadata.Pairs("x-forwarded-for", e.address))
		}
		conn.served, conn.drain = context.WithCancel(conn.ctx)
		go func() { _ = r.StreamRateLimitQuotas(conn); conn.end() }()
		e.conn = conn
	}
	e.conn.messages <- message
	synctest.Wait()
}

// move ends the stream. The next report goes to that replica.
func (e *envoy) move(replica int) {
	if e.replica = replica; e.conn != nil {
		e.conn.end()
	}
	synctest.Wait()
}

// connection is the server's end of a stream.
type connection struct {
	grpc.BidiStreamingServer[rlqsv3.RateLimitQuotaUsageReports, rlqsv3.RateLimitQuotaResponse]
	envoy    *envoy
	ctx      context.Context
	end      context.CancelFunc
	served   context.Context
	drain    context.CancelFunc // ends only served, as a replica does that shuts down
	messages chan []byte
}

func (c *connection) Context() context.Context { return c.served }

func (c *connection) RecvMsg(m any) error {
	select {
	case message := <-c.messages:
		return proto.Unmarshal(message, m.(proto.Message))
	case <-c.ctx.Done():
		return io.EOF
	}
}

func (c *connection) Send(response *rlqsv3.RateLimitQuotaResponse) error {
	c.envoy.mu.Lock()
	defer c.envoy.mu.Unlock()
	for _, action := range response.GetBucketAction() {
		var id rlqsv3.BucketId
		if err := proto.Unmarshal(action.GetBucketId().ProtoReflect().GetUnknown(), &id); err != nil {
			c.envoy.mesh.Errorf("Envoy cannot read the answer: %v", err)
		}
		tenant, a := id.GetBucket()["tenant"], action.GetQuotaAssignmentAction()
		b, next := c.envoy.buckets[tenant], a.GetRateLimitStrategy().GetTokenBucket()
		if b == nil || a == nil {
			delete(c.envoy.buckets, tenant)
			continue
		}
		b.Assign(labtest.QuotaAssignment{
			Size: next.GetMaxTokens(), PerFill: next.GetTokensPerFill().GetValue(), FillSeconds: next.GetFillInterval().GetSeconds(),
			AllowAll: next == nil && a.GetRateLimitStrategy().GetBlanketRule() == typev3.RateLimitStrategy_ALLOW_ALL,
			TTL:      a.GetAssignmentTimeToLive().AsDuration(),
		}, time.Now())
		if next != nil {
			c.envoy.logged++
		}
	}
	return nil
}
