package redisstore_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// roundRobin is one address whose connections go to each backend in turn.
type roundRobin struct {
	backends []string
	dials    atomic.Int64
}

func (b *roundRobin) Resolve(context.Context) (redisconn.Target, error) {
	return redisconn.Target{Address: b.backends[0], Dialer: b}, nil
}

func (b *roundRobin) DialContext(ctx context.Context, network, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, b.backends[int(b.dials.Add(1)-1)%len(b.backends)])
}

func TestStore_BehindLoadBalancer(t *testing.T) {
	t.Parallel()
	master := labtest.NewServer(t, lab.Config{}).Addr()
	host, port, _ := net.SplitHostPort(master)
	replica := labtest.NewServer(t, lab.Config{RedisLines: []string{"replicaof " + host + " " + port}}).Addr()
	cfg := quick()
	cfg.Timing.BackoffMin, cfg.Timing.BackoffMax = time.Hour, time.Hour

	t.Run("finds the master without backing off", func(t *testing.T) {
		r := run(t, &roundRobin{backends: []string{replica, replica, replica, master}}, cfg).serving()
		if got := r.ask(); got != failure.CauseNone {
			t.Errorf("a call fails with %v", got)
		}
	})
	t.Run("reports that there are only replicas", func(t *testing.T) {
		run(t, &roundRobin{backends: []string{replica}}, cfg).fails(failure.CauseReadOnly)
	})
}
