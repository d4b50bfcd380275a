package cluster

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// twoMasters has a concurrency limit of 1 on one master, and a token bucket on another. Each is behind a proxy.
type twoMasters struct {
	*rig
	slots, tokens         limit.Bucket
	slotNode, tokenNode   *lab.Node
	slotProxy, tokenProxy *labtest.Proxy
}

const slotID = limit.NoSlot + 2

func oneSlot(key string) limit.Bucket {
	running := limit.Limit{Algorithm: limit.Running, Capacity: 1, Period: time.Hour.Microseconds()}
	return limit.Bucket{Key: "rl:v1:" + key, Limits: []limit.Limit{running}, Endpoint: endpoint}
}

func startTwoMasters(t *testing.T) *twoMasters {
	set := sharedCluster(t)
	m := &twoMasters{slotNode: nodeOf(t, set, 0), tokenNode: nodeOf(t, set, Slots-1)}
	m.slotProxy, m.tokenProxy = labtest.NewProxy(t, "tcp", m.slotNode.Addr()), labtest.NewProxy(t, "tcp", m.tokenNode.Addr())
	m.slots = oneSlot(keyIn(0, 5000, 1))
	m.tokens = limit.Bucket{Key: "rl:v1:" + keyIn(12000, Slots-1, 1), Limits: []limit.Limit{yearly(1)}, Endpoint: endpoint}
	cfg := patient(addresses(set)...)
	cfg.NAT = map[string]string{m.slotNode.Addr(): m.slotProxy.Addr(), m.tokenNode.Addr(): m.tokenProxy.Addr()}
	// Only the test decides which call fails.
	cfg.Store.Timing.CheckInterval, cfg.Store.NoCache = time.Hour, true
	cfg.Store.Timing.ProofInterval, cfg.Breaker.Failures = time.Hour, 1<<30
	m.rig = run(t, cfg).serving()
	return m
}

func (m *twoMasters) spend() limit.Charge { return m.tokens.Spend(1, 1, limit.IfAdmitted) }

// awaitSlot waits until Redis has the slot taken, or free.
func (m *twoMasters) awaitSlot(taken bool) {
	m.t.Helper()
	labtest.Eventually(m.t, map[bool]string{true: "the slot is taken", false: "the slot is free"}[taken], func() bool {
		n, err := m.slotNode.Client().Exists(m.t.Context(), m.slots.Key).Result()
		return err == nil && (n == 1) == taken
	})
}

// refuseWrites makes a master fail every charge, until allow is called.
func (m *twoMasters) refuseWrites(node *lab.Node) (allow func()) {
	need := func(replicas string) {
		if err := node.Client().ConfigSet(context.Background(), "min-replicas-to-write", replicas).Err(); err != nil {
			m.t.Error(err)
		}
	}
	need("1")
	allow = func() { need("0") }
	m.t.Cleanup(allow)
	return allow
}

func (m *twoMasters) awaitRefusal() {
	m.t.Helper()
	labtest.Eventually(m.t, "a write is refused", func() bool { return m.Stats().Store.LastError.Cause == failure.CauseNoReplicas })
}

func TestSplit_ReleasesTheSlotOfADeniedRequestWhenItsMasterIsBack(t *testing.T) {
	m := startTwoMasters(t)
	m.take(m.spend())
	m.tokenProxy.Delay(labtest.Timeout)
	call := m.submit(m.slots.Acquire(slotID), m.spend())
	m.awaitSlot(true)
	allow := m.refuseWrites(m.slotNode)
	m.tokenProxy.Heal()
	if cause := m.cause(call); cause != failure.CauseNone || call.Results[1].Allowed {
		t.Fatalf("the call ended with %v and %+v, want a denial", cause, call.Results)
	}
	m.awaitRefusal()
	allow()
	m.awaitSlot(false)
}

// The caller learns only the first failure, which says that nothing was charged, or none at all.
func TestSplit_ReleasesASlotWhoseAnswerWasLost(t *testing.T) {
	t.Run("another part has failed", func(t *testing.T) {
		m := startTwoMasters(t)
		m.refuseWrites(m.tokenNode)
		m.slotProxy.Delay(labtest.Timeout)
		call := m.submit(m.spend(), m.slots.Acquire(slotID))
		m.awaitSlot(true)
		if cause := m.cause(call); cause != failure.CauseNoReplicas {
			t.Fatalf("the call ended with %v", cause)
		}
		m.slotProxy.Cut()
		m.slotProxy.Heal()
		m.awaitSlot(false)
	})
	t.Run("it is in shadow mode, and another part denies", func(t *testing.T) {
		m := startTwoMasters(t)
		m.take(m.spend())
		m.slotProxy.Delay(labtest.Timeout)
		shadow := m.slots.Acquire(slotID)
		shadow.Shadow = true
		call := m.submit(shadow, m.spend())
		m.awaitSlot(true)
		m.slotProxy.Cut()
		m.slotProxy.Heal()
		if cause := m.cause(call); cause != failure.CauseNone || call.Results[1].Allowed {
			t.Fatalf("the call ended with %v and %+v, want a denial", cause, call.Results)
		}
		m.awaitSlot(false)
	})
}

// The call succeeds, so the caller does not try the release again.
func TestSplit_RepeatsAShadowReleaseThatWasSkipped(t *testing.T) {
	m := startTwoMasters(t)
	m.take(m.slots.Acquire(slotID))
	allow := m.refuseWrites(m.slotNode)
	shadow := m.slots.Release(slotID)
	shadow.Shadow = true
	m.take(shadow, m.tokens.Report(1))
	allow()
	m.awaitSlot(false)
}

// No connection begins or ends here: the new owner was connected before, and the old one stays a master.
func TestStore_RepeatsReleasesAtTheNewOwnerOfAHashSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		f.added = f.network.NewServer(f.as(2)).Addr()
		cfg := f.config()
		cfg.poll = 20 * time.Millisecond
		r, key := run(t, cfg).serving(), f.key(0, 1)
		r.take(oneSlot(key).Release(slotID))
		f.promote(f.added)
		labtest.Eventually(t, "the new owner gets the release", func() bool { return slices.Contains(f.log(), "2: "+key) })
	})
}
