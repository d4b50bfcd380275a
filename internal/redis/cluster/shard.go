package cluster

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// shard is one master: its store and its breaker.
type shard struct {
	cluster *Store
	address string
	store   *redisstore.Store
	breaker *failure.Breaker
	opened  time.Time
	retired atomic.Bool
	close   context.CancelFunc
}

// A shard is the redisstore.Mover of its own store. Its address never changes: another master is another shard.

// Resolve returns the node with the credentials as they are now.
func (sh *shard) Resolve(context.Context) (redisconn.Target, error) {
	return sh.cluster.cfg.Access.Target(sh.address)
}

// Moved returns nil, because the address never changes.
func (sh *shard) Moved() <-chan struct{} { return nil }

// Suspect has the topology asked for.
func (sh *shard) Suspect() { sh.cluster.suspect() }

// openShard returns a new shard, or nil if too many are open. The caller holds s.mu.
func (s *Store) openShard(address string) *shard {
	if s.open >= maxNodes || s.running == nil {
		return nil
	}
	sh := &shard{cluster: s, address: address, opened: time.Now()}
	breaker, observe := s.cfg.Breaker, s.cfg.Breaker.OnTransition
	breaker.OnTransition = func(t failure.Transition) {
		if t.To == failure.Open {
			s.suspect()
		}
		if observe != nil && !sh.retired.Load() {
			t.Address = address
			observe(t)
		}
	}
	store := s.cfg.Store
	store.ProofKey = func() string { return s.proofKey(sh) }
	store.Redirect = func(c *failure.Call, to redisstore.Redirection) { s.redirect(sh, c, to) }
	var err error
	if sh.breaker, err = failure.NewBreaker(breaker); err != nil {
		panic(fmt.Sprintf("cluster: New accepted a wrong configuration: %v", err))
	}
	sh.store = redisstore.New(sh, sh.breaker, store)
	var ctx context.Context
	ctx, sh.close = context.WithCancel(s.running)
	s.open++
	s.workers.Go(func() { sh.breaker.Run(ctx) })
	s.workers.Go(func() { sh.store.Run(ctx) })
	return sh
}

// retire closes a shard without slots once the calls that were on their way to it have their answers. The caller holds
// s.mu. If the breaker is open, its closing is reported: the log would otherwise end with a failure of a shard that is
// no longer needed.
func (s *Store) retire(sh *shard) {
	s.past = sum(redisstore.Stats{Cache: s.past}, sh.store.Stats()).Cache
	running := s.running
	s.workers.Go(func() {
		sh.retired.Store(true)
		if state := sh.breaker.State(); state != failure.Closed && s.cfg.Breaker.OnTransition != nil {
			s.cfg.Breaker.OnTransition(failure.Transition{
				Address: sh.address, From: state, To: failure.Closed, Trigger: failure.TriggerMoved,
			})
		}
		select {
		case <-time.After(retireTime):
		case <-running.Done():
		}
		sh.close()
		s.mu.Lock()
		s.open--
		s.mu.Unlock()
	})
}

// proofKey returns the bucket that a shard charges to prove that it works. It must be in a slot that the shard owns.
func (s *Store) proofKey(sh *shard) string {
	var slot uint16
	if r := s.routes.Load(); r != nil {
		slot = r.firstSlot(sh)
	}
	if key, isKnown := s.proofKeys.Load(slot); isKnown {
		return key.(string)
	}
	for i := 0; ; i++ { // about as many attempts as there are slots, which takes a millisecond
		if key := "rl:proof:" + strconv.Itoa(i); Slot(s.cfg.Store.KeyPrefix+key) == slot {
			s.proofKeys.Store(slot, key)
			return key
		}
	}
}

// Works tells whether this process can have calls decided by a Redis master, in a Cluster or not.
func Works(breaker failure.State, store redisstore.Stats) bool {
	return breaker == failure.Closed && store.Connected > 0
}

func (sh *shard) works() bool { return Works(sh.breaker.State(), sh.store.Stats()) }

// submit has the shard decide c if its breaker permits it.
func (sh *shard) submit(c *failure.Call) {
	if sh.breaker.State() == failure.Closed {
		sh.store.Submit(c)
		return
	}
	permit, refused := sh.breaker.Allow()
	if refused != failure.CauseNone {
		c.Fail(refused)
		return
	}
	// The breaker must hear how the call with its permit ended. The guard, which owns c, does not tell it.
	probe := c.Part(c.Charges, func(p *failure.Call) {
		sh.breaker.Done(permit, evidence(p))
		switch {
		case p.Bug() != nil:
			c.Panic(p.Bug())
		case p.Cause() != failure.CauseNone:
			c.Fail(p.Cause())
		default:
			copy(c.Results, p.Results)
			c.Finish()
		}
	})
	probe.Route = c.Route
	sh.store.Submit(probe)
}

// evidence is what a call that its breaker permitted says about the shard: nothing, if it was sent elsewhere.
func evidence(c *failure.Call) failure.Cause {
	switch c.Cause() {
	case failure.CauseMoved, failure.CauseTryAgain, failure.CauseClusterDown:
		return failure.CauseCanceled
	default:
	}
	if c.Route.Hops > 0 {
		return failure.CauseCanceled
	}
	return c.Cause()
}
