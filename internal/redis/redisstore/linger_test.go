package redisstore_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// pausable starts a real Redis that the test will stop, so that a timeout must run out on the real clock. The timeout
// is long, because the round trips before and after the pause must not reach it.
func pausable(t *testing.T) (*labtest.Server, *rig, *failure.Guard) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	cfg := quick()
	cfg.Budget, cfg.Timing.Timeout = 2*time.Second, 2*time.Second
	cfg.Timing.CheckInterval = time.Hour // A check must not take the connection during the pause.
	r := run(t, at(t, server.URL()), cfg).serving()
	return server, r, guardFor(t, r, cfg.Budget)
}

func guardFor(t *testing.T, r *rig, budget time.Duration) *failure.Guard {
	guard, err := failure.NewGuard(r, nil, emergency.New(), failure.GuardConfig{Budget: budget})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { guard.Run(ctx) })
	t.Cleanup(func() { stop(); running.Wait() })
	return guard
}

func estimate(t *testing.T, guard *failure.Guard) (failure.Decision, *failure.Operation) {
	budget := limit.Bucket{Key: "budget", Limits: []limit.Limit{hourly(1000)}, Endpoint: &limit.Endpoint{FailMode: limit.FailClosed}}
	var plan failure.Plan
	op := plan.Add(budget.Spend(1, 600, limit.IfAdmitted))
	op.IsEstimate, op.Reservation = true, failure.Reservation{Tokens: 600, Lifetime: time.Minute}
	return guard.Execute(t.Context(), &plan), op
}

func TestStore_GivesBackWhatAFrozenServerChargesAfterTheConnectionWasReplaced(t *testing.T) {
	server, r, guard := pausable(t)
	server.Freeze()
	if d, _ := estimate(t, guard); d.Answer() != failure.Unavailable {
		t.Fatalf("got %+v, want a 503", d)
	}
	labtest.Eventually(t, "the connection times out", func() bool { return r.health.count("answered io_timeout") > 0 })
	server.Thaw()
	labtest.Eventually(t, "the estimate and its reservation are given back", func() bool { return guard.Deferred().Made == 2 })
	if d, op := estimate(t, guard); !d.Allowed || op.Result.Remaining != 400 {
		t.Errorf("got %+v with %d left, want 400", d, op.Result.Remaining)
	}
}

func TestStore_CachesTheDenialOfAnEstimateOnlyIfNothingIsReserved(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	r := run(t, at(t, server.URL()), quick()).serving()
	guard := guardFor(t, r, labtest.Timeout)
	_, running := estimate(t, guard)
	for range 3 {
		if d, _ := estimate(t, guard); d.Allowed || d.RetryAfter != time.Second {
			t.Fatalf("got %+v, want a denial for a second", d)
		}
	}
	var end failure.Plan
	end.Add(running.Bucket().Refund(0)).Reservation = running.Reservation
	guard.Execute(t.Context(), &end)
	labtest.Eventually(t, "a denial comes from the cache", func() bool {
		if d, _ := estimate(t, guard); d.Allowed || d.RetryAfter < time.Minute {
			t.Fatalf("got %+v, want a long denial", d)
		}
		return r.Stats().Cache.Denied > 0
	})
}

func TestStore_SettlesEachEndOnceAfterAPause(t *testing.T) {
	server, r, guard := pausable(t)
	_, running := estimate(t, guard)
	end := func(c limit.Charge) {
		var plan failure.Plan
		plan.Add(c)
		guard.Execute(t.Context(), &plan)
	}
	server.Freeze()
	reports := int64(0) // Each takes a connection, until none is left.
	for ; r.Stats().Connected > 0; reports++ {
		end(running.Bucket().Report(10))
		labtest.Eventually(t, "the connection times out", func() bool { return r.health.count("answered io_timeout") > int(reports) })
		labtest.Eventually(t, "it is out of use", func() bool { return r.Stats().Connected <= 1-int(reports) })
	}
	refund := running.Bucket().Refund(500)
	refund.ChargedAt = running.Result.ChargedAt
	end(refund)
	server.Thaw()
	labtest.Eventually(t, "all ends are settled", func() bool { return guard.Deferred().Made == uint64(reports)+1 })
	r.heals()
	if got, want := r.take(running.Bucket().Read())[0].Remaining, 900-10*reports; got != want || guard.Deferred().Waiting > 0 {
		t.Errorf("%d are left and %d charges wait, want %d and none", got, guard.Deferred().Waiting, want)
	}
}

// A paused Redis drops the commands of a connection that is closed meanwhile.
func TestStore_KeepsTheConnectionOfARefundOpenDuringClientPause(t *testing.T) {
	server, r, guard := pausable(t)
	_, running := estimate(t, guard)
	if err := server.Client().Do(t.Context(), "client", "pause", time.Hour.Milliseconds(), "write").Err(); err != nil {
		t.Fatal(err)
	}
	var end failure.Plan
	refund := end.Add(running.Bucket().Refund(500))
	refund.ChargedAt, refund.Reservation = running.Result.ChargedAt, running.Reservation
	guard.Execute(t.Context(), &end)
	labtest.Eventually(t, "the connection is out of use", func() bool { return r.Stats().Connected < 2 })
	if err := server.Client().Do(t.Context(), "client", "unpause").Err(); err != nil {
		t.Fatal(err)
	}
	labtest.Eventually(t, "the end is settled", func() bool { stats := guard.Deferred(); return stats.Made+stats.Lost == 2 })
	r.heals()
	if got := r.take(running.Bucket().Read())[0].Remaining; got != 900 || guard.Deferred().Lost > 0 {
		t.Errorf("%d are left after %+v, want 900", got, guard.Deferred())
	}
}

func TestStore_RepeatsAReportOfADeadConnectionOnceAnotherOneWorks(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		var reports atomic.Int64
		server.Say(labtest.Healthy(func(args []string) string {
			if slices.Contains(args, "budget") && reports.Add(1) == 1 {
				return ""
			}
			return labtest.Decided(1, 9, 1000)
		}))
		guard := guardFor(t, run(t, inMemory(server), redisstore.Config{}).serving(), failure.DefaultBudget)
		var end failure.Plan
		end.Add(limit.Bucket{Key: "budget", Limits: []limit.Limit{hourly(1000)}, Endpoint: new(limit.Endpoint)}.Report(10))
		guard.Execute(t.Context(), &end)
		labtest.Eventually(t, "the report is repeated", func() bool { return reports.Load() == 2 && guard.Deferred().Made == 1 })
	})
}
