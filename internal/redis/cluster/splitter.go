package cluster

import (
	"context"
	"fmt"
	"sync"

	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// Splitter is a failure.Store in front of one server. Some providers divide the keys of what looks like one server
// among several. Such a server decides the buckets of one slot at a time, so calls are split as in a Cluster. Every
// other server gets them as they are.
type Splitter struct {
	server  *redisstore.Store
	slots   *Store // a Cluster whose only shard is the server
	sharded func()
}

// NewSplitter returns a splitter. It calls sharded once, when it splits calls from then on. Sharded must not block.
func NewSplitter(server *redisstore.Store, sharded func()) *Splitter {
	// The server's own breaker has permitted each call that comes here. This one is told of no failure and stays closed.
	breaker, err := failure.NewBreaker(failure.BreakerConfig{})
	if err != nil {
		panic(fmt.Sprintf("cluster: a breaker does not accept its defaults: %v", err))
	}
	slots := &Store{}
	all := &routes{shards: []*shard{{cluster: slots, store: server, breaker: breaker}}}
	for slot := range all.owners {
		all.owners[slot] = 1
	}
	slots.routes.Store(all)
	s := &Splitter{server: server, slots: slots, sharded: sync.OnceFunc(sharded)}
	slots.releases = newRepeater(s.route)
	return s
}

// Run repeats releases until ctx ends.
func (s *Splitter) Run(ctx context.Context) { s.slots.releases.Run(ctx) }

// RepeatReleases is for the server's redisstore.Config.MayHaveLostWrites.
func (s *Splitter) RepeatReleases() { s.slots.releases.Repeat() }

// Submit sends c to the server.
func (s *Splitter) Submit(c *failure.Call) { s.slots.releases.Submit(c) }

func (s *Splitter) route(c *failure.Call) {
	if !s.server.Sharded() {
		s.server.Submit(c)
		return
	}
	s.sharded()
	s.slots.route(c)
}
