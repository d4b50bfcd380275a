package redisstore_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// Redis answers within the budget, but it keeps the only connection busy for longer than prefetched tokens can be used.
func TestStore_ReturnsPrefetchedTokensToASlowRedis(t *testing.T) {
	for name, wait := range map[string]func(*rig){
		"while it runs": func(*rig) { time.Sleep(time.Second) },
		"when it stops": func(r *rig) { r.stop() },
	} {
		t.Run(name, func(t *testing.T) {
			onFakeClock(t, func(t *testing.T, server *memredis.Server) {
				cfg := quick()
				cfg.Connections = 1
				r := run(t, inMemory(server), cfg).serving()
				prefetch := charge("hot", 1)
				prefetch.Ahead = 10
				unused := prefetch.Bucket().Refund(10)
				unused.Ahead, unused.ChargedAt = 10, 12345
				returns := countRequests(server, unused)
				granted := []limit.Result{{Allowed: true, Remaining: 999, Ahead: 10, ChargedAt: 12345}}
				redisstore.Learn(r.Cache(), []limit.Charge{prefetch}, granted, failure.Route{}, redisstore.Question(r.Cache()))

				server.Delay(4 * limit.AheadTime)
				r.submit(charge("other", 1))
				synctest.Wait()
				wait(r)
				if got := returns.Load(); got != 1 {
					t.Errorf("Redis got the unused tokens %d times, want once", got)
				}
			})
		})
	}
}

// A request takes a token of one bucket, and is stalled before it finds that its next bucket has none.
func TestBucketCache_ReturnsATokenThatAStalledRequestPutsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var returned atomic.Int64
		cache := redisstore.NewBucketCache(8, func(unused limit.Charge) { returned.Add(-unused.Cost) })
		charges, results := []limit.Charge{charge("hot", 1)}, []limit.Result{{Allowed: true, Remaining: 999, Ahead: 10}}
		redisstore.Learn(cache, charges, results, failure.Route{}, redisstore.Question(cache))
		bucket := redisstore.Pay(cache, &charges[0], &results[0])
		time.Sleep(time.Second)
		redisstore.PutBack(cache, bucket, 1)
		if got := returned.Load(); got != 10 {
			t.Errorf("%d of 10 unused tokens are returned", got)
		}
	})
}

func TestBucketCache_ReturnsAnExpiredPrefetchAheadOfTheNextRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache := redisstore.NewBucketCache(8, func(limit.Charge) { t.Error("the timer has returned the tokens") })
		charges, results := []limit.Charge{charge("cooled", 1)}, []limit.Result{{Allowed: true, Remaining: 999, Ahead: 10}}
		redisstore.Learn(cache, charges, results, failure.Route{}, redisstore.Question(cache))
		time.Sleep(limit.AheadTime)
		if refunds := redisstore.Ahead(cache, charges); len(refunds) != 1 || refunds[0].Charges[0].Cost != -10 {
			t.Errorf("%d refunds go ahead, want one of 10 tokens", len(refunds))
		}
	})
}

// countRequests counts the requests with this one charge that the server gets from now on.
func countRequests(server *memredis.Server, c limit.Charge) *atomic.Int64 {
	var count atomic.Int64
	request := string(scripts.AppendRequest(nil, []limit.Charge{c}, false))
	server.Say(func(args []string) string {
		count.Add(int64(strings.Count(args[len(args)-1], request)))
		return admitting(args)
	})
	return &count
}
