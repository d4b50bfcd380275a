//go:build timed

package elsewhere_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// A check is lost on its way, and its slot is released over a new connection. The check must not arrive after that.
func TestPacketLoss_LeaksNoSlot(t *testing.T) {
	t.Parallel()
	withAndWithoutTLS(t, func(t *testing.T, server *labtest.Server, access redisconn.Access) {
		guard, _ := runGuard(t, server, access)
		endLoss := losePackets(t, server)
		if d := execute(t, guard, oneSlot.Acquire(1)); d.Answer() != failure.Unavailable {
			t.Fatalf("got %+v, want a 503", d)
		}
		labtest.Eventually(t, "the slot to be released", func() bool { return guard.Deferred().Made == 1 })
		endLoss()
		wantFreeSlot(t, server, access)
	})
}

// A replica that has stopped cannot repeat its release, so the kernel must go on sending it.
func TestPacketLoss_AReleaseOutlivesTheShutdown(t *testing.T) {
	t.Parallel()
	withAndWithoutTLS(t, func(t *testing.T, server *labtest.Server, access redisconn.Access) {
		guard, stop := runGuard(t, server, access)
		if d := execute(t, guard, oneSlot.Acquire(1)); !d.Allowed {
			t.Fatalf("got %+v, want the slot", d)
		}
		endLoss := losePackets(t, server)
		// The new connection would repeat the release.
		do(t, server, "acl setuser default -evalsha")
		execute(t, guard, oneSlot.Release(1))
		stop()
		do(t, server, "acl setuser default +evalsha")
		endLoss()
		wantFreeSlot(t, server, access)
	})
}

var oneSlot = limit.Bucket{
	Key: "rl:export", Limits: []limit.Limit{limit.NewSlidingWindow(1, time.Hour)},
	Endpoint: &limit.Endpoint{FailMode: limit.FailClosed},
}

func withAndWithoutTLS(t *testing.T, test func(*testing.T, *labtest.Server, redisconn.Access)) {
	t.Run("plain text", func(t *testing.T) {
		t.Parallel()
		test(t, kit.Redis(t), redisconn.Access{})
	})
	t.Run("TLS", func(t *testing.T) {
		t.Parallel()
		certs := labtest.NewCertificates(t)
		test(t, labtest.NewServer(t, lab.Config{TLS: certs}),
			redisconn.Access{TLS: true, CAFile: certs.CAFile, CertFile: certs.ClientCertFile, KeyFile: certs.ClientKeyFile})
	})
}

// runGuard runs the part of the service that talks to Redis, with one connection. The whole service would also send its
// health checks there, which could meet the loss in place of the test's command.
func runGuard(t *testing.T, server *labtest.Server, access redisconn.Access) (guard *failure.Guard, stop func()) {
	t.Helper()
	const budget = 2 * time.Second
	breaker, err := failure.NewBreaker(failure.BreakerConfig{Budget: budget})
	kit.Check(t, err)
	store := redisstore.New(redisstore.Standalone{Address: server.Addr(), Access: access}, breaker, redisstore.Config{
		Connections: 1, Budget: budget, NoCache: true, Timing: redisstore.Timing{Timeout: budget, CheckInterval: time.Hour},
	})
	guard, err = failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{Budget: budget})
	kit.Check(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { store.Run(ctx) })
	running.Go(func() { guard.Run(ctx) })
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	labtest.Eventually(t, "the connection", func() bool { return store.Stats().Connected == 1 })
	return guard, stop
}

func execute(t *testing.T, guard *failure.Guard, charge limit.Charge) failure.Decision {
	var plan failure.Plan
	plan.Add(charge)
	return guard.Execute(t.Context(), &plan)
}

// losePackets drops what the store sends on its present connection. The function that it returns ends the loss, and waits
// until the kernel has nothing left to send there.
func losePackets(t *testing.T, server *labtest.Server) (end func()) {
	t.Helper()
	var port string
	for client := range strings.Lines(server.Client().ClientList(t.Context()).Val()) {
		if strings.Contains(client, "cmd=role") || strings.Contains(client, "cmd=evalsha") {
			port = kit.Port(strings.Fields(client)[1]) // addr=host:port
		}
	}
	redis := kit.Port(server.Addr())
	rule := func(action string) {
		kit.Output(t, "ip", strings.Fields(fmt.Sprintf("rule %s priority 1 sport %s dport %s blackhole", action, port, redis))...)
	}
	rule("add")
	return func() {
		rule("delete")
		labtest.Eventually(t, "the kernel to send or discard the rest", func() bool {
			return kit.Output(t, "ss", "-Htn", "state", "fin-wait-1", "sport", ":"+port, "dport", ":"+redis) == ""
		})
	}
}

func wantFreeSlot(t *testing.T, server *labtest.Server, access redisconn.Access) {
	t.Helper()
	guard, _ := runGuard(t, server, access)
	if d := execute(t, guard, oneSlot.Acquire(2)); !d.Allowed {
		t.Errorf("the slot is taken, although no request is running: %+v", d)
	}
}
