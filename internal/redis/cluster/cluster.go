// Package cluster decides calls in a Redis Cluster.
//
// Each master is a shard with a redisstore.Store and a circuit breaker of its own, so that the loss of one master
// affects only the requests whose buckets are there. A call whose buckets share a slot is decided by one shard,
// atomically. A call with buckets in several slots is decided slot by slot, in parallel, and what the others have
// charged is given back if one of them denies. A slot with a plain cost and block_for is asked after the others.
// If one shard has a cached denial for the call, no shard is asked.
//
// When a node answers that it does not own a slot any more, the call is sent on to the node that it names. A call that
// may have been executed is never sent again, except for releases (see releases.go). The topology is found out in the
// background; no request waits for it.
package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

const (
	// maxHops is how often a call is sent on from one node to another.
	maxHops = 4
	// maxNodes bounds the damage of a wrong topology: how many nodes it may list, and how many shards may be open. Redis
	// Cluster is made for up to 1000 nodes.
	maxNodes = 1000
	// maxSpare is how many shards that own no slot may be open: of masters that may soon take over a slot, and of nodes
	// that only a redirection has named. The latter are closed after spareTime if the topology does not show them by then.
	maxSpare  = 16
	spareTime = 10 * time.Second
	// retireTime is how long a shard stays open after its last slot has gone, for the calls that are on their way to it.
	retireTime = time.Second
)

// Config says where the Cluster is. Addresses are required.
type Config struct {
	// Addresses are host:port of some nodes; one that answers is enough. A name may stand for several nodes.
	Addresses []string
	// Access is the login at every node. The account needs what redisstore needs, and +cluster|nodes +cluster|slots
	// +asking. Without +cluster|slots the addresses are used that the nodes list, even if the operator prefers others.
	Access redisconn.Access
	// NAT maps announced addresses to those that reach the nodes.
	NAT map[string]string
	// Store configures the store of each shard. Its Redirect must be nil, and its MayHaveLostWrites is replaced.
	Store redisstore.Config
	// Breaker configures the breaker of each shard.
	Breaker failure.BreakerConfig
	// OnTopology is called when slots have other owners than before, when no node can say who owns them, every 10 seconds
	// while that lasts, and when it is over. It must not block. Default: nothing.
	OnTopology func(TopologyReport)
}

// TopologyReport is the result of a reload of the topology.
type TopologyReport struct {
	// Err is why no node has returned the topology, and nil if one has.
	Err error
	// Moved counts the slots that have another owner than before, Owned those that have one.
	Moved, Owned int
}

// Validate reports every setting that is missing or wrong.
func (c Config) Validate() error {
	var errs []error
	if len(c.Addresses) == 0 {
		errs = append(errs, errors.New("cluster: no address of any node"))
	}
	addresses := slices.Clone(c.Addresses)
	for announced, reached := range c.NAT {
		addresses = append(addresses, announced, reached)
	}
	for _, address := range addresses {
		if host, port, err := net.SplitHostPort(address); err != nil || host == "" || port == "" {
			errs = append(errs, fmt.Errorf("cluster: address %q is not host:port", address))
		}
	}
	if c.Store.Redirect != nil {
		errs = append(errs, errors.New("cluster: Store.Redirect is set, but redirections are handled here"))
	}
	return errors.Join(append(errs, c.Access.Validate(), c.Breaker.Validate())...)
}

// reachedAt returns the address to dial for a node that announces this one.
func (c *Config) reachedAt(announced string) string { return cmp.Or(c.NAT[announced], announced) }

// Store is a failure.Store in a Redis Cluster. It is safe for concurrent use.
type Store struct {
	cfg       Config
	timing    timing
	routes    atomic.Pointer[routes] // nil while no topology is known
	refusal   atomic.Uint32          // the failure.Cause of every call while routes is nil
	migrating slotSet                // slots that have lately been seen to move from one node to another
	refunding atomic.Int64           // refunds under way
	proofKeys sync.Map               // string by slot
	releases  *Repeater              // in front of route
	counts    counts
	doubt     chan struct{} // has a token if the topology must be reloaded soon

	mu      sync.Mutex
	running context.Context // of Run; nil unless it runs
	// noTopology is the error of the last reload that failed.
	noTopology redisstore.LastError
	workers    sync.WaitGroup
	open       int // shards that run
	topology   *topology
	past       redisstore.CacheStats // of shards that are closed, so that no counter decreases
}

// New returns a store. It connects when Run is called.
func New(cfg Config) (*Store, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.Store.Budget = cmp.Or(cfg.Store.Budget, failure.DefaultBudget)
	if cfg.OnTopology == nil {
		cfg.OnTopology = func(TopologyReport) {}
	}
	s := &Store{cfg: cfg, timing: defaultTiming, doubt: make(chan struct{}, 1), topology: &topology{}}
	s.releases = newRepeater(s.route)
	s.cfg.Store.MayHaveLostWrites = s.releases.Repeat
	s.refusal.Store(uint32(failure.CauseNotConnected))
	return s, nil
}

// Run finds the shards and serves until ctx ends. It must be called once, and returns when all of its goroutines have
// ended.
func (s *Store) Run(ctx context.Context) {
	s.mu.Lock()
	s.running = ctx
	s.mu.Unlock()
	s.workers.Go(func() { s.releases.Run(ctx) })
	s.watch(ctx)
	s.mu.Lock()
	s.refusal.Store(uint32(failure.CauseClosed))
	s.routes.Store(nil)
	s.running = nil
	s.mu.Unlock()
	s.workers.Wait()
}

// Submit sends c to the shards that own its buckets.
func (s *Store) Submit(c *failure.Call) { s.releases.Submit(c) }

func (s *Store) route(c *failure.Call) {
	r := s.routes.Load()
	if r == nil {
		c.Refuse(failure.Cause(s.refusal.Load()))
		return
	}
	slot, common := commonSlot(c.Charges)
	if !common {
		s.counts.crossSlot.Add(1)
		if redisstore.DenyFromCache(c.Charges, c.Results, r.storeOf) {
			c.Finish()
			return
		}
		c.Route = failure.Route{}
		s.split(c, bySlot(c.Charges))
		return
	}
	c.Route = failure.Route{Slot: slot, Alone: s.migrating.has(slot), Flow: c.Route.Flow}
	if sh := r.owner(slot); sh != nil {
		sh.submit(c)
	} else {
		c.Fail(failure.CauseClusterDown)
	}
}

// suspect schedules a reload of the topology. It does not block.
func (s *Store) suspect() {
	select {
	case s.doubt <- struct{}{}:
	default:
	}
}

// redirect continues with a call that the shard did not execute.
func (s *Store) redirect(from *shard, c *failure.Call, to redisstore.Redirection) {
	s.counts.redirects[to.Kind].Add(1)
	switch to.Kind {
	case redisstore.Moved, redisstore.ClusterDown:
		s.suspect()
	case redisstore.Ask, redisstore.TryAgain:
		s.migrating.add(c.Route.Slot)
	}
	switch {
	case to.Kind == redisstore.ClusterDown:
		c.Fail(to.Cause)
	case to.Kind != redisstore.Moved && to.Shared: // the bucket of another call may be the one that has moved
		c.Route.Alone = true
		from.store.Submit(c)
	case to.Kind != redisstore.TryAgain:
		s.follow(from, c, to)
	case len(c.Charges) > 1: // its buckets are at two nodes, and each of them can be asked
		c.Route.Alone = true
		s.split(c, byKey(c.Charges))
	default:
		c.Fail(to.Cause)
	}
}

// follow sends c to the node that the redirection names, if there is time for it.
func (s *Store) follow(from *shard, c *failure.Call, to redisstore.Redirection) {
	c.Route.Hops++
	if c.Route.Hops > maxHops || time.Until(c.WaitsUntil()) < redisstore.MinRemaining {
		c.Fail(to.Cause)
		return
	}
	var sh *shard
	isAsking := to.Kind == redisstore.Ask
	if port, isUnnamed := strings.CutPrefix(to.Address, unknownHost); !isUnnamed {
		sh = s.shardAt(redisconn.FullAddress(to.Address, from.address))
	} else if r := s.routes.Load(); r != nil {
		s.suspect()
		sh = r.unnamed.next(from, c.Route.Slot, port)
		isAsking = isAsking || c.Route.Asking // A node that was tried in vain answers MOVED.
	}
	switch {
	case sh == nil:
		c.Fail(to.Cause)
	case sh.breaker.State() != failure.Closed: // A redirected call has no permit to probe this shard.
		c.Fail(failure.CauseBreakerOpen)
	default:
		c.Route.Asking = isAsking
		sh.store.Submit(c)
	}
}

// shardAt returns the shard at an address that a node has named. It opens one if the topology does not show the node
// yet, and returns nil if there are too many of those.
func (s *Store) shardAt(announced string) *shard {
	address := s.cfg.reachedAt(announced)
	if r := s.routes.Load(); r == nil || r.named[address] != nil {
		return r.at(address)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.routes.Load()
	if r == nil || r.named[address] != nil || r.spare() >= maxSpare {
		return r.at(address)
	}
	sh := s.openShard(address)
	if sh != nil {
		s.routes.Store(r.with(sh))
	}
	return sh
}
