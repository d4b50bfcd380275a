package scripts_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/internal/storetest"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/labtest"
)

// Most requests here are ordinary, and the others fail one condition. They share a few buckets, alone and in batches.
// After each batch, the reply, the values and their lifetimes must be those of a script without the short path.
func TestDecide_TheShortPathChangesNoByte(t *testing.T) {
	const batches = 2000
	random := seeded(t)
	_, long := startEdited(t, "if role == ROLE_ORDINARY then", "if false then")
	client, short := startEdited(t, "if not reply then", "if reply then redis.pcall('INCR', 'short') end if not reply then")
	var limits [3][]limit.Limit
	now, sent := int64(1<<50), 0
	for batch := range batches {
		for i := range limits {
			if batch > 0 && random.IntN(50) > 0 {
				continue
			}
			limits[i] = nil
			for range 1 + random.IntN(3) {
				tokens, period := 2+random.Int64N(40), time.Duration(1+random.IntN(2000))*time.Millisecond
				limits[i] = append(limits[i], []limit.Limit{
					limit.NewTokenBucket(tokens*limit.Micro, limit.Rate{Micro: 17 * limit.Micro, Period: period.Microseconds()}),
					limit.NewSlidingWindow(tokens, period), limit.NewFixedWindow(tokens, period), randomLimit(random),
				}[random.IntN(4)])
			}
		}
		now += random.Int64N(100_000) - 10_000
		requests := make([][]limit.Charge, 1+random.IntN(4))
		for i := range requests {
			n := random.IntN(len(limits))
			c := limit.Bucket{Key: fmt.Sprint("k", n), Limits: limits[n]}.Spend(1, 1+random.Int64N(3), limit.IfAdmitted)
			var before []limit.Charge
			switch random.IntN(25) {
			case 0:
				c.Cost = 0
			case 1:
				c.Cost = c.Limits[0].Tokens() + random.Int64N(2)
			case 2:
				c = c.Inverse()
			case 3:
				c.Charging = limit.Charging(1 + random.IntN(3))
			case 4:
				c.Shadow = true
			case 5:
				c.Ahead = 1
			case 6:
				c.Op = limit.Reset
			case 7:
				before = []limit.Charge{{Key: asked}}
			case 8:
				before = []limit.Charge{charge("other", minutely, 1)}
			}
			requests[i] = append(before, c)
		}
		sent += len(requests)
		if diff := cmp.Diff(long(requests, now), short(requests, now)); diff != "" {
			t.Fatalf("batch %d: %+v differs (-long +short):\n%s", batch, requests, diff)
		}
	}
	if n, _ := client.Get(t.Context(), "short").Int(); n < sent/3 {
		t.Errorf("%d of %d requests took the short path, want a third or more", n, sent)
	}
}

// startEdited starts a server with a script in which one line is replaced. Run decides a batch at a time, and returns
// the reply, and then the value and the lifetime of each bucket.
func startEdited(t *testing.T, line, edited string) (client *redis.Client, run func([][]limit.Charge, int64) []any) {
	t.Helper()
	line = scripts.Assemble(line)
	if n := strings.Count(scripts.Decide(), line); n != 1 {
		t.Fatalf("the script has %q %d times, want once", line, n)
	}
	ctx, client := t.Context(), labtest.NewServer(t, lab.Config{}).Client()
	sha := client.ScriptLoad(ctx, storetest.ClockInArgument+strings.Replace(scripts.Decide(), line, edited+"\n", 1)).Val()
	return client, func(requests [][]limit.Charge, now int64) []any {
		pipe := client.Pipeline()
		reply := pipe.Do(ctx, append(decideArgs(sha, requests...), now)...)
		buckets := pipe.MGet(ctx, "k0", "k0:px", "k1", "k1:px", "k2", "k2:px", "other", "other:px")
		if _, err := pipe.Exec(ctx); err != nil {
			t.Fatal(err)
		}
		return append([]any{reply.Val()}, buckets.Val()...)
	}
}
