package scripts_test

import (
	_ "embed"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// oldScript is the script of release 9bc9875, without its comments.
//
//go:embed testdata/9bc9875.lua
var oldScript string

const day = 24 * 3600 * limit.Micro

// releases has a replica of release 9bc9875 and one of today on a Redis whose clock is an argument.
type releases struct {
	*testing.T
	client           *redis.Client
	oldSHA, todaySHA string
}

func startReleases(t *testing.T) releases {
	t.Helper()
	r := releases{T: t, client: labtest.NewServer(t, lab.Config{}).Client()}
	r.oldSHA = r.client.ScriptLoad(t.Context(), storetest.ClockInArgument+oldScript).Val()
	r.todaySHA = r.client.ScriptLoad(t.Context(), storetest.ClockInArgument+scripts.Decide()).Val()
	return r
}

// ask has one of the releases decide a cost at a time. The result can be read when the commands have been sent.
func (r releases) ask(to redis.Cmdable, old bool, key string, l limit.Limit, now, cost int64) func() limit.Result {
	charges := []limit.Charge{charge(key, l, cost)}
	if !old {
		cmd := to.EvalSha(r.Context(), r.todaySHA, []string{key}, scripts.AppendRequest(nil, charges, false), now)
		return func() limit.Result {
			text, err := cmd.Text()
			if err != nil {
				r.Fatal(err)
			}
			return read(r.T, text, charges)[0][0]
		}
	}
	packed := []byte{1, byte(l.Algorithm)}
	for _, n := range []int64{l.Capacity, l.Refill, l.Period, cost} {
		packed = append(packed, binary.BigEndian.AppendUint64(nil, uint64(n))[1:]...)
	}
	cmd := to.EvalSha(r.Context(), r.oldSHA, []string{key}, packed, now)
	return func() limit.Result {
		text, err := cmd.Text()
		if err != nil {
			r.Fatal(err)
		}
		number := func(at int) int64 { return int64(binary.BigEndian.Uint64([]byte(text[at-1:])) << 8 >> 8) }
		retry := time.Duration(number(15)-1) * time.Microsecond
		if retry < 0 {
			retry = limit.Never
		}
		return limit.Result{Allowed: text[7] == 1, Remaining: number(8), RetryAfter: retry}
	}
}

// Requests go to a replica of either release by chance. The bucket must be what it is if all go to the old release,
// with the same answers.
func TestOldBuckets_AreSharedWithTheirRelease(t *testing.T) {
	const walks, steps = 300, 40
	r, random, seen := startReleases(t), seeded(t), map[string]int{}
	for walk := range walks {
		l := sameAlgorithm(random, limit.Algorithm(1+walk%2))
		now, pipe := int64(1<<50)+random.Int64N(1<<40), r.client.Pipeline()
		var results [steps][2]func() limit.Result
		var values [steps][4]*redis.StringCmd
		for i := range steps {
			cost := max(1, smallCost(2+random.IntN(18), l))
			if i == 0 { // The old release makes the bucket.
				cost = 1
			}
			for k, key := range []string{"alone", "shared"} {
				key = fmt.Sprint(key, walk)
				results[i][k] = r.ask(pipe, k == 0 || i == 0 || random.IntN(2) == 0, key, l, now, cost)
				values[i][2*k], values[i][2*k+1] = pipe.Get(t.Context(), key), pipe.Get(t.Context(), key+":px")
			}
			next := now + magnitude(random, 0, 2*min(l.Window().Microseconds(), limit.MaxPeriod))
			if l.Algorithm == limit.TokenBucket || next/day == now/day { // A sliding window takes the new form at midnight.
				now = next
			}
		}
		if _, err := pipe.Exec(t.Context()); err != nil {
			t.Fatal(err)
		}
		for i := range steps {
			want, got := results[i][0](), results[i][1]()
			got.ResetAfter, got.ChargedAt = 0, 0 // The old release told when the bucket is full, and not its time.
			if want != got {
				t.Fatalf("step %d of %+v: %+v, want %+v as by the old release", i, l, got, want)
			}
			value := values[i][2].Val()
			if value != values[i][0].Val() || values[i][3].Val() != values[i][1].Val() {
				t.Fatalf("step %d of %+v left %x for %s ms, want %x for %s ms", i, l,
					value, values[i][3].Val(), values[i][0].Val(), values[i][1].Val())
			}
			seen[fmt.Sprintf("%v %v %d", l.Algorithm, got.Allowed, len(value))]++
		}
	}
	for _, kind := range []string{
		"token_bucket true 15", "token_bucket false 15", "token_bucket true 22", "token_bucket false 22",
		"sliding_window true 15", "sliding_window false 15", "sliding_window true 22", "sliding_window false 22",
	} {
		if seen[kind] < 10 {
			t.Errorf("%q was met %d times: the walks do not cover it (%v)", kind, seen[kind], seen)
		}
	}
}

// The values are what the scripts of the releases left in Redis.
func TestDecide_ReadsTheBucketsOfEveryRelease(t *testing.T) {
	r := startReleases(t)
	const now = int64(1_766_000_000_000_000)
	month := limit.Limit{Algorithm: limit.SlidingWindow, Capacity: 1000, Period: 30 * day}
	daily := limit.Limit{Algorithm: limit.FixedWindow, Capacity: 1000, Period: day}
	large := limit.Limit{Algorithm: limit.SlidingWindow, Capacity: limit.MaxTokens, Period: day}
	for _, c := range []struct {
		release, value string
		limits         []limit.Limit
		left           int64
	}{
		{"9bc9875", "0106462aeaac600000006acfc00000", []limit.Limit{minutely}, 7},
		{"9bc9875", "8106462aeaac6000038d7ea4b73dc000000000000000", []limit.Limit{yearly}, limit.MaxTokens - 1},
		{"9bc9875", "0206449895d8e00000000001f40000", []limit.Limit{month}, 500},
		{"9bc9875", "8206462aeaac60000000000000000100000005f5e100", []limit.Limit{large}, 899_999_999},
		{"3f47e42", "0106462aeaac6000000000006acfc000000000000000", []limit.Limit{minutely}, 7},
		{"3f47e42", "0206449895d8e000000000019006462aeaac60000000000064", []limit.Limit{month}, 500},
		{"3f47e42", "0306461a8681a0000000000000019000000000000000", []limit.Limit{daily}, 600},
		{
			"3f47e42", "0000160106462aeaac6000000000006acfc000000000000000000d0206462aeaac600000000000030016" +
				"0306461a8681a0000000000000000300000000000000", []limit.Limit{minutely, month, daily}, 7,
		},
	} {
		value, err := hex.DecodeString(c.value)
		if err != nil {
			t.Fatal(err)
		}
		r.client.Set(t.Context(), "k", value, 0)
		for _, step := range []struct{ cost, left int64 }{
			{0, c.left}, {2, c.left - 2}, {-2 * limit.MaxTokens, c.limits[0].Tokens()},
		} {
			charges := []limit.Charge{{Key: "k", Limits: c.limits, Cost: step.cost}}
			packed := scripts.AppendRequest(nil, charges, false)
			reply, err := r.client.EvalSha(t.Context(), r.todaySHA, []string{"k"}, packed, now).Text()
			if err != nil {
				t.Fatal(err)
			}
			if got := read(t, reply, charges)[0][0]; got.Remaining != step.left {
				t.Errorf("%s of release %s has %d left after a cost of %d, want %d",
					c.value, c.release, got.Remaining, step.cost, step.left)
			}
		}
	}
}

// The old release takes a bucket of today for a new one. That happens once, because the bucket then has the old form.
func TestOldBuckets_AlternatingRequestsAdmitTheLimit(t *testing.T) {
	r := startReleases(t)
	for _, l := range []limit.Limit{
		limit.NewTokenBucket(20*limit.Micro, limit.Rate{Micro: limit.Micro, Period: day}),
		{Algorithm: limit.SlidingWindow, Capacity: 20, Period: 30 * day},
	} {
		for oldFirst, want := range []int{21, 20} {
			admitted := 0
			for i := range 200 {
				if r.ask(r.client, (i+oldFirst)%2 == 1, fmt.Sprint(l, oldFirst), l, int64(1<<50+i), 1)().Allowed {
					admitted++
				}
			}
			if admitted != want {
				t.Errorf("%v, first asked by the old release: %v: %d of 200 requests were admitted, want %d",
					l, oldFirst == 1, admitted, want)
			}
		}
	}
}

// A window that is always in use takes the new form when it ends on another day. What it admitted stays counted.
func TestOldBuckets_ASlidingWindowTakesTheNewForm(t *testing.T) {
	r := startReleases(t)
	const midnight = 20_000 * day
	for _, c := range []struct {
		start, period, now int64
		left               int64 // of 100 after one more
		isNew              bool
	}{
		{midnight + day/4, day / 24, midnight + day/4 + day/16, 49, false},
		{midnight - day/48, day / 24, midnight + day/24, 49, true},
		{midnight - day/48, day / 24, midnight + day/12, 99, true},
		{midnight, 30 * day, midnight + 29*day, -1, false},
		{midnight, 30 * day, midnight + 45*day, 49, true},
	} {
		l, key := limit.Limit{Algorithm: limit.SlidingWindow, Capacity: 100, Period: c.period}, fmt.Sprint(c)
		r.ask(r.client, true, key, l, c.start, 100)()
		got := r.ask(r.client, false, key, l, c.now, 1)()
		if got.Allowed != (c.left >= 0) || got.Remaining != max(0, c.left) {
			t.Errorf("%+v: %+v", c, got)
		}
		if value := r.client.Get(t.Context(), key).Val(); (scripts.ReadBucket(value) != nil) != c.isNew {
			t.Errorf("%+v: the value is %x", c, value)
		}
	}
}

func TestOldBuckets_ATimedRefundComesOffTheWindowOfItsCharge(t *testing.T) {
	r := startReleases(t)
	const start, hour = 20_000 * day, day / 24
	const now = start + hour + hour/2 // Half of the previous window still counts.
	l := limit.Limit{Algorithm: limit.SlidingWindow, Capacity: 100, Period: hour}
	for chargedAt, want := range map[int64]int64{now - hour: 50, now - hour + 1: 55, start + hour: 60} {
		key := fmt.Sprint(chargedAt)
		r.ask(r.client, true, key, l, start, 40)()
		r.ask(r.client, true, key, l, start+hour, 30)()
		charges := []limit.Charge{charge(key, l, -10)}
		charges[0].ChargedAt = chargedAt
		reply, err := r.client.Do(t.Context(), append(decideArgs(r.todaySHA, charges), now)...).Text()
		if err != nil {
			t.Fatal(err)
		}
		if got := read(t, reply, charges)[0][0].Remaining; got != want {
			t.Errorf("charged %d µs ago: %d are left, want %d", now-chargedAt, got, want)
		}
	}
}
