package world

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/memnet"
)

const (
	domain = "shop"
	// warmUp is the time from the start of a process to its first request. It connects to Redis meanwhile.
	warmUp = 100 * time.Millisecond
	// quietTime is the least time between the last event and the reading of the usage.
	quietTime = 5 * time.Second
)

// defaultStart is a Monday. The clock of a bubble begins two days earlier.
var defaultStart = time.Date(2000, time.January, 3, 0, 0, 0, 0, time.UTC)

// World plays histories, one at a time. Tests that run in parallel need a World each.
type World struct {
	engine *engine
	dir    string
}

// New starts the real Redis that runs the script for all simulated ones. It must be called outside a bubble.
func New(t testing.TB) *World {
	t.Helper()
	return &World{engine: newEngine(t), dir: t.TempDir()}
}

// Play plays a history in a new bubble. It fails the test if the service panics, or if a call to the service fails
// although its replica lives and its client waits.
func (w *World) Play(t *testing.T, h History, withTrace bool) (result Result) {
	t.Helper()
	defer os.RemoveAll(w.dir)
	h.Start = cmp.Or(h.Start, defaultStart)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(h.Start) - warmUp)
		r := newRun(t, w, h, withTrace)
		defer r.stop()
		result = r.play()
	})
	return result
}

// run is one history while it is played.
type run struct {
	t        *testing.T
	history  History
	network  *memnet.Network
	redis    *deployment
	replicas []*replica
	trace    *trace // nil if none is wanted

	events     sync.WaitGroup // what the history has scheduled
	scheduled  int
	background sync.WaitGroup // what runs until stop

	mu       sync.Mutex
	policies []*policy.Set // all that have been active, in order
}

func newRun(t *testing.T, w *World, h History, withTrace bool) *run {
	r := &run{t: t, history: h}
	if withTrace {
		r.trace = new(trace)
	}
	r.network = memnet.New(r.latency)
	r.redis = newDeployment(r, w.engine)
	for i := range h.Replicas {
		r.replicas = append(r.replicas, &replica{run: r, index: i, dir: fmt.Sprintf("%s/%d", w.dir, i)})
	}
	return r
}

// now returns the time in the history.
func (r *run) now() time.Duration { return time.Since(r.history.Start) }

func (r *run) play() Result {
	result := Result{Start: r.history.Start, Metrics: map[string]float64{}}
	result.Records = make([]Record, len(r.history.Requests))
	for _, replica := range r.replicas {
		replica.writeFiles(r.history.Files)
		r.at(-warmUp+time.Duration(replica.index)*7*time.Microsecond, replica.start)
	}
	r.events.Wait()
	if r.t.Failed() {
		return result
	}
	// A fault that ends is scheduled before one that begins in the same instant.
	byTime := func(a, b Fault) int { return cmp.Compare(a.At, b.At) }
	for _, f := range slices.SortedStableFunc(slices.Values(r.history.Faults), byTime) {
		r.schedule(f)
	}
	for _, edit := range r.history.Edits {
		for i, replica := range r.replicas {
			r.at(edit.At+time.Duration(i)*edit.Stagger, func() { replica.edit(edit.Files) })
		}
	}
	for i, request := range r.history.Requests {
		r.at(request.At, func() { result.Records[i] = r.proxy(request) })
	}
	r.events.Wait()
	time.Sleep(quietTime)
	for _, replica := range r.replicas {
		result.Lost += replica.awaitDeferredCharges()
		replica.addMetrics(result.Metrics)
	}
	result.Usage, result.ReadAt = r.readUsage()
	result.Doubts, result.Trace = r.reviewCalls()
	result.SlowChecks = r.slowChecks()
	return result
}

// at schedules an event. Each is a nanosecond later than the one that was scheduled before it, so that events of the
// same instant always happen in the same order.
func (r *run) at(at time.Duration, event func()) {
	at += time.Duration(r.scheduled)
	r.scheduled++
	r.events.Go(func() {
		time.Sleep(at - r.now())
		event()
	})
}

// stop ends all processes and servers.
func (r *run) stop() {
	for _, replica := range r.replicas {
		replica.stop()
	}
	r.redis.stop()
	r.background.Wait()
	time.Sleep(time.Minute) // Some goroutines of gRPC and net/http end only after a timer.
}

// activated notes policies that a replica has loaded.
func (r *run) activated(set *policy.Set) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.policies = append(r.policies, set)
}

// must reports an error that no history can cause, and tells whether there was none.
func (r *run) must(err error) bool {
	if err != nil {
		r.t.Errorf("at %v: %v", r.now(), err)
	}
	return err == nil
}

// A role is the second byte of an IP address. The third is the index of the master, replica or Sentinel, and the fourth
// tells the servers of one master apart.
type role byte

const (
	redisRole role = 1 + iota
	sentinelRole
	replicaRole
	envoyRole
	operatorRole
)

func ipOf(r role, index, server int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(r), byte(index), byte(1 + server)})
}

func roleOf(ip netip.Addr) (r role, index int) { return role(ip.As4()[1]), int(ip.As4()[2]) }

// noise returns a time below d that looks random, and depends only on the clock.
func (r *run) noise(d time.Duration) time.Duration {
	return time.Duration(uint64(r.now())*0x9e3779b97f4a7c15>>32) % d // This is Fibonacci hashing.
}

// latency differs for each pair of hosts, and a little for each packet, so that few things happen in the same instant.
// It depends on nothing but the history and the time.
func (r *run) latency(from, to netip.Addr) time.Duration {
	latency := 150*time.Microsecond + r.noise(20*time.Microsecond)
	for _, ip := range [...]netip.Addr{from, to} {
		switch role, index := roleOf(ip); role {
		case operatorRole:
			return 0
		case replicaRole:
			latency += time.Duration(index) * 113 * time.Microsecond
		default:
			latency += time.Duration(index) * 37 * time.Microsecond
			if role == redisRole && r.isDelayed(index) {
				latency += 6*time.Millisecond + r.noise(8*time.Millisecond)
			}
		}
	}
	return latency
}
