package scripts_test

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

func charge(key string, l limit.Limit, cost int64) limit.Charge {
	return limit.Charge{Op: storetest.SpendOrRefund(cost), Key: key, Limits: []limit.Limit{l}, Cost: cost}
}

// asked marks a request that is to be decided and not charged: its first charge has this key. There is no such bucket.
const asked = "asked"

func decideArgs(sha string, requests ...[]limit.Charge) []any {
	var keys []any
	var packed []byte
	for _, charges := range requests {
		ask := question(charges)
		if ask {
			charges = charges[1:]
		}
		packed = scripts.AppendRequest(packed, charges, ask)
		for _, c := range charges {
			keys = append(keys, c.Key)
		}
	}
	return append(append([]any{"evalsha", sha, len(keys)}, keys...), packed)
}

func question(charges []limit.Charge) bool { return charges[0].Key == asked }

// read takes a reply apart.
func read(t *testing.T, reply string, requests ...[]limit.Charge) (all [][]limit.Result) {
	t.Helper()
	for _, charges := range requests {
		if question(charges) {
			charges = charges[1:]
		}
		results := make([]limit.Result, len(charges))
		rest, reading := scripts.ReadResults(reply, charges, results)
		if reading != scripts.Decided {
			t.Fatalf("reply %x of %d charges reads as %v", reply, len(charges), reading)
		}
		reply, all = rest, append(all, results)
	}
	if reply != "" {
		t.Fatalf("the reply goes on with %x", reply)
	}
	return all
}

// model is what the script must do, in Go.
type model struct {
	states map[string][]limit.LabeledState
	ttl    map[string]int64
}

// stored returns what storetest.ReadBucket must find in a bucket.
func (m model) stored(key string) (all []storetest.Stored) {
	for _, s := range m.states[key] {
		all = append(all, storetest.Stored{Algorithm: limit.Algorithm(s.Label.Kind % 8), State: s.State})
	}
	return all
}

func (m model) decide(charges []limit.Charge, now int64) (results []limit.Result) {
	admitted := !question(charges)
	if !admitted {
		charges = charges[1:]
	}
	waits, fits, inAdvance := make([][]int64, len(charges)), make([]bool, len(charges)), make([]bool, len(charges))
	for i, c := range charges {
		fits[i], inAdvance[i] = true, c.Ahead > 0 && !c.Returns()
		for at, l := range c.Limits {
			s, _ := c.Advance(at, c.Inherit(m.states[c.Key])[at].State, now)
			wait := l.Wait(s, now, c.Demand(at).Need)
			inAdvance[i] = inAdvance[i] && allowsAhead(l, s, now, c)
			waits[i], fits[i] = append(waits[i], wait), fits[i] && wait == 0
		}
		admitted = admitted && (fits[i] || c.Shadow)
	}
	for i, c := range charges {
		inAdvance[i] = inAdvance[i] && admitted && fits[i] && c.Cost != 0
		changed := false
		var states []limit.LabeledState
		var results1 []limit.Result
		var ttl int64
		for at, l := range c.Limits {
			s, d := c.Inherit(m.states[c.Key])[at].State, c.Demand(at)
			charged := d.Amount != 0 && d.When.Applies(admitted, fits[i])
			changed = changed || charged || steppedBack(s, now)
			s, mustStore := c.Advance(at, s, now)
			changed = changed || mustStore && fits[i]
			if charged && c.ChargedAt > 0 && c.Ahead == 0 {
				s = l.TimedRefund(s, now, -d.Amount, c.ChargedAt)
			} else if charged && c.ChargedAt > 0 {
				s = giveBack(l, s, now, limit.Charge{Op: limit.Refund, Cost: d.Amount, ChargedAt: c.ChargedAt})
			} else if charged {
				s = c.Apply(at, s, now)
				if !fits[i] {
					waits[i][at] = l.Wait(s, now, d.Need)
				}
			}
			if inAdvance[i] {
				s = chargeAhead(l, s, now, c.Ahead)
			}
			states = append(states, limit.LabeledState{State: s, Label: c.Label(at)})
			ttl = max(ttl, 1, (l.UntilFull(s, now)+999)/1000)
			r := l.Report(s, now, waits[i][at])
			r.Limit, r.ChargedAt = at, now
			if inAdvance[i] {
				r.Ahead = c.Ahead
				r.Remaining += r.Ahead
			}
			results1 = append(results1, r)
		}
		if changed {
			m.states[c.Key], m.ttl[c.Key] = states, ttl
		}
		tightest := results1[0]
		for _, r := range results1 {
			if r.Tighter(tightest) {
				tightest = r
			}
		}
		results = append(results, tightest)
	}
	return results
}

const aheadMicros = int64(limit.AheadTime / time.Microsecond)

// regained is what a token bucket regains while requests use what was charged in advance.
func regained(l limit.Limit) int64 {
	product := new(big.Int).Mul(big.NewInt(aheadMicros), big.NewInt(l.Refill))
	return product.Div(product, big.NewInt(l.Period)).Int64() + 1
}

func allowsAhead(l limit.Limit, s limit.State, now int64, c limit.Charge) bool {
	if l.Report(s, now, 0).Remaining-c.Cost < 16*c.Ahead {
		return false
	}
	switch l.Algorithm {
	case limit.TokenBucket:
		second := new(big.Int).Mul(big.NewInt(limit.Micro), big.NewInt(l.Refill))
		second.Div(second, big.NewInt(l.Period))
		return regained(l)*8 <= l.Capacity && second.Cmp(big.NewInt(c.Ahead*limit.Micro)) >= 0
	case limit.SlidingWindow:
		return l.Period >= 8*aheadMicros
	default:
		return l.UntilFull(l.Charge(s, now, 1), now) >= aheadMicros
	}
}

func chargeAhead(l limit.Limit, s limit.State, now, tokens int64) limit.State {
	switch l.Algorithm {
	case limit.TokenBucket:
		if most := l.Capacity - regained(l); s.Level > most {
			s.Level, s.Rest = most, 0
		}
	case limit.SlidingWindow:
		now += aheadMicros
	default:
	}
	return l.Charge(s, now, tokens)
}

// giveBack gives back what was charged in advance, unless the bucket or the window is not the same any more.
func giveBack(l limit.Limit, s limit.State, now int64, c limit.Charge) limit.State {
	switch l.Algorithm {
	case limit.TokenBucket: // less what it has regained since, rounded up
		gain := new(big.Int).Mul(big.NewInt(max(0, now-c.ChargedAt)), big.NewInt(l.Refill))
		gain.Div(gain.Add(gain, big.NewInt(l.Period-1)), big.NewInt(l.Period))
		if back := -c.Cost * limit.Micro; gain.Cmp(big.NewInt(back)) < 0 {
			s.Level += back - gain.Int64()
		}
		if s.Level >= l.Capacity {
			s.Level, s.Rest = l.Capacity, 0
		}
		return s
	case limit.FixedWindow, limit.Running, limit.Sum: // Nothing runs in advance.
		if s.At > c.ChargedAt {
			return s
		}
	case limit.SlidingWindow: // only the admission that has them, and older ones
		n := slices.IndexFunc(s.Admitted, func(a limit.Admission) bool { return a.At >= c.ChargedAt+aheadMicros }) + 1
		if hasExpired := c.ChargedAt+aheadMicros+l.Period <= now; n == 0 || hasExpired {
			return s
		}
		for n < len(s.Admitted) && s.Admitted[n].At == s.Admitted[n-1].At {
			n++
		}
		older := l.Charge(limit.State{Admitted: s.Admitted[:n]}, now, c.Cost)
		return limit.State{Admitted: slices.Concat(older.Admitted, s.Admitted[n:])}
	}
	return l.Charge(s, now, c.Cost)
}

// steppedBack tells whether the clock has stepped back since the state was stored.
func steppedBack(s limit.State, now int64) bool {
	return s.At > now || len(s.Admitted) > 0 && s.Admitted[len(s.Admitted)-1].At > now+aheadMicros
}

// TestDecide_FollowsTheModel runs batches of requests over several buckets, of changing algorithms, at random times,
// and compares replies, stored states and lifetimes with what Go says of one request after the other.
func TestDecide_FollowsTheModel(t *testing.T) {
	const batches = 2000
	ctx, random := t.Context(), seeded(t)
	client := labtest.NewServer(t, lab.Config{}).Client()
	sha, err := client.ScriptLoad(ctx, storetest.ClockInArgument+scripts.Decide()).Result()
	if err != nil {
		t.Fatal(err)
	}
	want := model{map[string][]limit.LabeledState{}, map[string]int64{}}
	limits, endpoints := map[string][]limit.Limit{}, map[string]*limit.Endpoint{}
	pipe := client.Pipeline()
	var replies []*redis.StringCmd
	var sent [][][]limit.Charge
	var wanted [][][]limit.Result
	var made []limit.Charge // what was admitted, and may be taken back
	now, denied, charged, refunded, timed, several, inAdvance := int64(1<<50), 0, 0, 0, 0, 0, 0
	for range batches {
		var requests [][]limit.Charge
		for range 1 + random.IntN(5) {
			var charges []limit.Charge
			for _, n := range random.Perm(6)[:1+random.IntN(4)] {
				key := fmt.Sprintf("k%d", n)
				if l, ok := limits[key]; !ok || len(requests) == 0 && random.IntN(10) == 0 {
					limits[key] = nil
					for range 1 + max(0, random.IntN(5)-2) {
						next := randomLimit(random)
						if next.CountsRequests = random.IntN(10) == 0; ok && random.IntN(4) == 0 {
							next = l[random.IntN(len(l))]
						}
						limits[key] = append(limits[key], next)
					}
					endpoints[key] = &limit.Endpoint{LimitNames: strings.Fields(fmt.Sprint(random.Perm(5)))[1:]}
				} else if len(requests) == 0 {
					now = randomClock(random, now, l[0])
				}
				c := charge(key, limits[key][0], smallCost(random.IntN(20), limits[key][0]))
				c.Limits, c.Endpoint, c.Shadow, c.Op, c.Requests = limits[key], endpoints[key], random.IntN(6) == 0, limit.Spend, 1
				c.Charging = limit.Charging(max(0, random.IntN(7)-3))
				if random.IntN(2) == 0 && !limit.CountsRequests(c.Limits) {
					c.Ahead = 1 + random.Int64N(min(scripts.MaxAhead, 1+limits[key][0].Tokens()/10))
				}
				switch random.IntN(12) {
				case 0:
					c = c.Bucket().Report(1 + random.Int64N(20*c.Limits[0].Tokens()))
				case 1:
					c = c.Bucket().Read()
				case 2:
					c = c.Bucket().Spend(1, 0, limit.AfterResponse)
				}
				charges = append(charges, c)
			}
			switch {
			case len(made) > 0 && random.IntN(3) == 0:
				n := random.IntN(len(made))
				back := made[n].Inverse()
				if prefetched := made[n].Ahead; prefetched > 0 { // half of what was charged in advance
					back.Cost, back.Ahead, back.Charging = -(prefetched+1)/2, prefetched, limit.IfAdmitted
				} else if random.IntN(2) == 0 {
					back.ChargedAt = 0
				} else {
					timed++
				}
				back.Limits, back.Endpoint, made = limits[back.Key], endpoints[back.Key], slices.Delete(made, n, n+1)
				charges = []limit.Charge{back}
				refunded++
			case random.IntN(5) == 0:
				charges = append([]limit.Charge{{Op: limit.Spend, Key: asked}}, charges...)
			}
			requests = append(requests, charges)
		}
		var results [][]limit.Result
		for _, charges := range requests {
			r := want.decide(charges, now)
			results = append(results, r)
			for _, r := range r {
				if r.Ahead > 0 {
					inAdvance++
				}
			}
			switch {
			case slices.ContainsFunc(r, func(r limit.Result) bool { return !r.Allowed }):
				denied++
			case !question(charges) && charges[0].Cost >= 0:
				charged++
				for i, c := range charges {
					if c.Cost > 0 {
						c.Ahead, c.ChargedAt = r[i].Ahead, r[i].ChargedAt
						made = append(made, c)
					}
					if len(c.Limits) > 1 {
						several++
					}
				}
			}
		}
		cmd := redis.NewStringCmd(ctx, append(decideArgs(sha, requests...), now)...)
		_ = pipe.Process(ctx, cmd)
		replies, sent, wanted = append(replies, cmd), append(sent, requests), append(wanted, results)
	}
	if _, err := pipe.Exec(ctx); err != nil {
		t.Fatal(err)
	}
	for i, r := range replies {
		if diff := cmp.Diff(wanted[i], read(t, r.Val(), sent[i]...)); diff != "" {
			t.Fatalf("batch %d: %+v differs (-go +lua):\n%s", i, sent[i], diff)
		}
	}
	if min(denied, charged, refunded, timed, several, inAdvance) < batches/10 {
		t.Errorf("%d denied, %d charged, %d refunded, %d with their time, %d charges of several limits, %d charged in advance: not all is covered",
			denied, charged, refunded, timed, several, inAdvance)
	}
	for key := range want.states {
		if diff := cmp.Diff(want.stored(key), storedAll(t, client, key), cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", key, diff)
		}
		if got, _ := client.Get(ctx, key+":px").Int64(); got != want.ttl[key] {
			t.Errorf("%s was given a lifetime of %d ms, want %d", key, got, want.ttl[key])
		}
	}
}

// The clock of Redis is set back by an hour, or a replica whose clock is slower takes over: a drained bucket admits
// again after the time that its first denial says, and not when the clock has caught up.
func TestDecide_AClockThatStepsBackLocksNoBucket(t *testing.T) {
	ctx := t.Context()
	client := labtest.NewServer(t, lab.Config{}).Client()
	sha, err := client.ScriptLoad(ctx, storetest.ClockInArgument+scripts.Decide()).Result()
	if err != nil {
		t.Fatal(err)
	}
	const start, hour = int64(1 << 50), 3600 * limit.Micro
	for name, l := range map[string]limit.Limit{
		"token bucket":   limit.NewTokenBucket(2*limit.Micro, limit.Rate{Micro: limit.Micro, Period: limit.Micro}),
		"sliding window": limit.NewSlidingWindow(2, time.Second),
	} {
		t.Run(name, func(t *testing.T) {
			at := func(now, cost int64) limit.Result {
				charges := []limit.Charge{charge(name, l, cost)}
				cmd := redis.NewStringCmd(ctx, append(decideArgs(sha, charges), now)...)
				if err := client.Process(ctx, cmd); err != nil {
					t.Fatal(err)
				}
				return read(t, cmd.Val(), charges)[0][0]
			}
			at(start, 2)
			now := start - hour
			first := at(now, 1)
			if first.Allowed || first.RetryAfter > 2*time.Second {
				t.Fatalf("an hour earlier: %+v, want a denial for the time that the limit takes", first)
			}
			// Whoever asks in between, and what it would cost, must not start the wait anew.
			wait := first.RetryAfter.Microseconds()
			at(now+wait/2, 0)
			if got := at(now+wait-1, 1); got.Allowed || got.RetryAfter != time.Microsecond {
				t.Errorf("a microsecond before the end of the wait: %+v", got)
			}
			if got := at(now+wait, 1); !got.Allowed {
				t.Errorf("after the wait of %v: %+v", first.RetryAfter, got)
			}
		})
	}
}

func smallCost(n int, l limit.Limit) int64 {
	switch {
	case n < 2:
		return 0
	case n < 10:
		return 1
	case n < 18:
		return max(1, l.Tokens()/int64(n))
	default:
		return min(limit.MaxTokens, l.Tokens()+1)
	}
}

// storedState returns the state of a bucket with one limit.
func storedState(t *testing.T, client *redis.Client, key string) (limit.State, limit.Algorithm) {
	t.Helper()
	all := storedAll(t, client, key)
	if len(all) != 1 {
		t.Fatalf("%s has %d states, want one", key, len(all))
	}
	return all[0].State, all[0].Algorithm
}

func storedAll(t *testing.T, client *redis.Client, key string) []storetest.Stored {
	t.Helper()
	value, err := client.Get(t.Context(), key).Result()
	if err != nil {
		t.Fatal(err)
	}
	all := storetest.ReadBucket(value)
	if all == nil {
		t.Fatalf("%s holds %x, want a bucket", key, value)
	}
	return all
}

// decide has one request decided.
func decide(t *testing.T, client *redis.Client, charges ...limit.Charge) []limit.Result {
	t.Helper()
	return decideBatch(t, client, charges)[0]
}

func decideBatch(t *testing.T, client *redis.Client, requests ...[]limit.Charge) [][]limit.Result {
	t.Helper()
	return read(t, raw(t, client, requests...), requests...)
}

func raw(t *testing.T, client *redis.Client, requests ...[]limit.Charge) string {
	t.Helper()
	ctx := t.Context()
	sha, err := client.ScriptLoad(ctx, scripts.Decide()).Result()
	if err != nil {
		t.Fatal(err)
	}
	cmd := redis.NewStringCmd(ctx, decideArgs(sha, requests...)...)
	if err := client.Process(ctx, cmd); err != nil {
		t.Fatal(err)
	}
	return cmd.Val()
}

var (
	minutely = limit.NewTokenBucket(10*limit.Micro, limit.Rate{Micro: limit.Micro, Period: 60 * limit.Micro})
	yearly   = limit.NewTokenBucket(limit.MaxTokens*limit.Micro, limit.Rate{Micro: limit.Micro, Period: limit.MaxPeriod})
	windowed = limit.Limit{Algorithm: limit.SlidingWindow, Capacity: 10, Period: 600 * limit.Micro}
)

// TestDecide_DeniedAndAskedWriteNothing looks at the command count, the value and the moment of expiry.
func TestDecide_DeniedAndAskedWriteNothing(t *testing.T) {
	ctx := t.Context()
	client := labtest.NewServer(t, lab.Config{}).Client()
	for name, l := range map[string]limit.Limit{"token bucket": minutely, "sliding window": windowed} {
		t.Run(name, func(t *testing.T) {
			client.FlushAll(ctx)
			decide(t, client, charge("full", l, 10))
			before := snapshot(t, client)
			for _, charges := range [][]limit.Charge{
				{charge("full", l, 1)},
				{charge("full", l, 0)},
				{charge("untouched", l, 0)},
				{charge("untouched", l, 11)},
				{charge("untouched", l, 1), charge("full", l, 1)},
				{charge("full", l, 1), charge("untouched", l, 1)},
			} {
				decide(t, client, charges...)
				if diff := cmp.Diff(before, snapshot(t, client)); diff != "" {
					t.Errorf("%v wrote (-before +after):\n%s", charges, diff)
				}
			}
			decide(t, client, charge("other", l, 1))
			if cmp.Equal(before, snapshot(t, client)) {
				t.Error("a charge left no trace: this test sees nothing")
			}
		})
	}
}

// snapshot is everything that a write would change.
func snapshot(t *testing.T, client *redis.Client) map[string]string {
	t.Helper()
	ctx := t.Context()
	keys, err := client.Keys(ctx, "*").Result()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{"writes": writes(t, client)}
	for _, k := range keys {
		out[k] = fmt.Sprintf("%q expires at %v", client.Dump(ctx, k).Val(), client.Do(ctx, "pexpiretime", k).Val())
	}
	return out
}

// writes is the number of calls of every command that can write.
func writes(t *testing.T, client *redis.Client) string {
	t.Helper()
	info, err := client.Info(t.Context(), "commandstats").Result()
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for line := range strings.Lines(info) {
		name, rest, _ := strings.Cut(line, ":")
		switch strings.TrimPrefix(name, "cmdstat_") {
		case "set", "pexpire", "expire", "pexpireat", "del", "getex":
			calls, _, _ := strings.Cut(rest, ",")
			out = append(out, name+":"+calls)
		}
	}
	return strings.Join(out, " ")
}

func TestDecide_OneSetWithLifetimePerChargedBucket(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	charges := []limit.Charge{charge("a", minutely, 3), charge("b", windowed, 1), charge("c", yearly, limit.MaxTokens), charge("d", minutely, 0)}
	decide(t, client, charges...)
	if got, want := writes(t, client), "cmdstat_set:calls=3"; got != want {
		t.Errorf("commands that wrote: %s, want %s", got, want)
	}
	for _, c := range charges[:3] {
		s, _ := storedState(t, client, c.Key)
		at, err := client.Do(t.Context(), "pexpiretime", c.Key).Int64()
		if err != nil {
			t.Fatal(err)
		}
		decided := s.At // a fresh bucket carries the time of the decision
		if len(s.Admitted) > 0 {
			decided = s.Admitted[0].At
		}
		life, want := at-decided/1000, (c.Limits[0].UntilFull(s, decided)+999)/1000
		if life < want-2 || life > want+20 {
			t.Errorf("%s lives for %d ms, want the time until it is full, %d ms", c.Key, life, want)
		}
	}
}

func TestDecide_StateOfAnotherAlgorithmStartsAnew(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	decide(t, client, charge("k", minutely, 10))
	if got := decide(t, client, charge("k", windowed, 4)); !got[0].Allowed || got[0].Remaining != 6 {
		t.Errorf("first charge after the switch: %+v; want it allowed, 6 remaining", got[0])
	}
	if _, algorithm := storedState(t, client, "k"); algorithm != limit.SlidingWindow {
		t.Errorf("stored state is of %v", algorithm)
	}
}

// It may be of a newer release, and is no full bucket.
func TestDecide_AnUnknownValueIsUnreadable(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	numbers := strings.Repeat("\x00", 21)
	for _, value := range []string{
		"", "rubbish", "\x05" + numbers, "\x83" + numbers, "\x03" + numbers[:14], "\x00", "\x00\x00\x16\x05" + numbers,
		"\x00\x00\x16\x01" + numbers + "\x00\x16\x05" + numbers,
	} {
		client.Set(t.Context(), "k", value, 0)
		charges := []limit.Charge{charge("k", minutely, 1)}
		if _, got := scripts.ReadResults(raw(t, client, charges), charges, make([]limit.Result, 1)); got != scripts.Unreadable {
			t.Errorf("%x reads as %v, want unreadable", value, got)
		}
		if got := client.Get(t.Context(), "k").Val(); got != value {
			t.Errorf("%x became %x", value, got)
		}
	}
}

// Values and lifetimes are compared after each batch. Only a bucket whose limit was changed needs to be converted.
func TestDecide_OrdinaryTrafficFollowsTheModel(t *testing.T) {
	const batches = 3000
	ctx, random := t.Context(), seeded(t)
	client := labtest.NewServer(t, lab.Config{}).Client()
	counting := strings.Replace(scripts.Decide(), "local function old_bucket", "redis.call('INCR', 'converted') local function old_bucket", 1)
	sha, err := client.ScriptLoad(ctx, storetest.ClockInArgument+counting).Result()
	if err != nil {
		t.Fatal(err)
	}
	want, now := model{map[string][]limit.LabeledState{}, map[string]int64{}}, int64(1<<50)
	var limits [3]limit.Limit
	for batch := range batches {
		for i := range limits {
			if batch == 0 || random.IntN(100) == 0 {
				tokens, period := 10+random.Int64N(500), time.Duration(1+random.IntN(5_000))*time.Millisecond
				limits[i] = []limit.Limit{
					limit.NewTokenBucket(tokens*limit.Micro, limit.Rate{Micro: 97 * limit.Micro, Period: period.Microseconds()}),
					limit.NewSlidingWindow(tokens, period), limit.NewFixedWindow(tokens, period),
				}[random.IntN(3)]
			}
		}
		now += 1000*random.Int64N(100) - 3000 + random.Int64N(2)
		var requests [][]limit.Charge
		var results [][]limit.Result
		for range 1 + random.IntN(3) {
			var charges []limit.Charge
			for _, n := range random.Perm(3)[:1+random.IntN(2)] {
				c := charge(fmt.Sprint("k", n), limits[n], (random.Int64N(60)+19)/20)
				c.Charging = limit.Charging(random.IntN(4))
				charges = append(charges, c)
			}
			requests, results = append(requests, charges), append(results, want.decide(charges, now))
		}
		reply, err := client.Do(ctx, append(decideArgs(sha, requests...), now)...).Text()
		if err != nil {
			t.Fatal(err)
		}
		diff := cmp.Diff(results, read(t, reply, requests...))
		for key := range want.states {
			states := want.stored(key)
			lifetime, _ := client.Get(ctx, key+":px").Int64()
			if got := storedAll(t, client, key); fmt.Sprint(got) != fmt.Sprint(states) || lifetime != want.ttl[key] {
				diff += fmt.Sprintf("-%v for %d ms\n+%v for %d ms\n", states, want.ttl[key], got, lifetime)
			}
		}
		if diff != "" {
			t.Fatalf("batch %d: %+v differs (-go +lua):\n%s", batch, requests, diff)
		}
	}
	if n, _ := client.Get(ctx, "converted").Int(); n < batches/100 || n > batches/2 {
		t.Errorf("%d buckets were converted in %d batches, want some, and only after a change", n, batches)
	}
}

func TestDecide_HugeNumbersSurviveStorage(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	reply := decide(t, client, charge("k", yearly, 1))
	s, _ := storedState(t, client, "k")
	if want := int64(limit.MaxTokens-1) * limit.Micro; s.Level != want {
		t.Errorf("level is %d, want %d", s.Level, want)
	}
	if got := reply[0]; got.Remaining != limit.MaxTokens-1 || got.ResetAfter != limit.MaxPeriod*time.Microsecond {
		t.Errorf("charged: %+v, want %d remaining, full again after %d µs", got, limit.MaxTokens-1, int64(limit.MaxPeriod))
	}
	reply = decide(t, client, charge("k", yearly, limit.MaxTokens-1))
	if next := reply[0].ResetAfter.Microseconds(); !reply[0].Allowed || (next-limit.MaxPeriod)/limit.Micro != 0 {
		t.Errorf("emptied: %+v, want the next token after %d µs", reply[0], int64(limit.MaxPeriod))
	}
	// A billion tokens at one a year: the time until it is full is cut off, and is still a lifetime.
	if got := client.TTL(t.Context(), "k").Val(); (got - limit.Forever).Abs() > time.Hour {
		t.Errorf("the bucket lives for %v, want %v", got, limit.Forever)
	}
}

// A bucket that many requests of a batch charge is read once and written once, and each sees what the ones before it
// left.
func TestDecide_ABatchReadsAndWritesABucketOnce(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	batch := make([][]limit.Charge, 12)
	for i := range batch {
		batch[i] = []limit.Charge{charge("hot", minutely, 1)}
	}
	for i, got := range decideBatch(t, client, batch...) {
		if want := i < 10; got[0].Allowed != want || got[0].Remaining != max(0, int64(9-i)) {
			t.Errorf("request %d: %+v", i, got[0])
		}
	}
	if got, want := writes(t, client), "cmdstat_set:calls=1"; got != want {
		t.Errorf("commands that wrote: %s, want %s", got, want)
	}
	if s, _ := storedState(t, client, "hot"); s.Level != 0 {
		t.Errorf("level is %d, want 0", s.Level)
	}
}

// A request that is denied leaves no trace for the next one of its batch.
func TestDecide_ADeniedRequestIsInvisibleToTheNext(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	got := decideBatch(t, client,
		[]limit.Charge{charge("a", minutely, 4), charge("b", minutely, 11)},
		[]limit.Charge{charge("a", minutely, 10)},
	)
	if got[0][1].RetryAfter != limit.Never || !got[1][0].Allowed {
		t.Errorf("results %+v, want the first denied for ever and the second allowed", got)
	}
}

// A key that holds something else fails its own request, and charges nothing for it; its neighbours are decided.
func TestDecide_AnUnreadableKeyFailsOnlyItsOwnRequest(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	client.LPush(t.Context(), "list", "x")
	batch := [][]limit.Charge{
		{charge("a", minutely, 1)},
		{charge("b", minutely, 1), charge("list", minutely, 1)},
		{charge("list", minutely, 0)},
		{charge("a", minutely, 1)},
	}
	reply, want := raw(t, client, batch...), []scripts.Reading{
		scripts.Decided, scripts.Unreadable, scripts.Unreadable, scripts.Decided,
	}
	for i, charges := range batch {
		var got scripts.Reading
		if reply, got = scripts.ReadResults(reply, charges, make([]limit.Result, len(charges))); got != want[i] {
			t.Errorf("request %d reads as %v, want %v", i, got, want[i])
		}
	}
	if n := client.Exists(t.Context(), "b").Val(); n != 0 {
		t.Error("a request that could not be decided was charged")
	}
	if s, _ := storedState(t, client, "a"); s.Level != 8*limit.Micro {
		t.Errorf("the neighbours left %d microtokens, want 8 tokens", s.Level)
	}
}

func TestReadResults_RefusesWhatTheScriptNeverSays(t *testing.T) {
	one := []limit.Charge{charge("k", minutely, 1)}
	good := raw(t, labtest.NewServer(t, lab.Config{}).Client(), one)
	result := good[:len(good)-7] // without the time
	for name, reply := range map[string]string{
		"nothing":                "",
		"cut short":              result[:len(result)-1],
		"only the time":          good[len(result):],
		"an unknown code":        "\x05" + good[1:],
		"a wait beyond for ever": good[:8] + "\xff" + good[9:],
	} {
		if _, got := scripts.ReadResults(reply, one, make([]limit.Result, 1)); got != scripts.Malformed {
			t.Errorf("%s reads as %v, want malformed", name, got)
		}
	}
	if rest, got := scripts.ReadResults(result+"x", one, make([]limit.Result, 1)); got != scripts.Decided || rest != "x" {
		t.Errorf("a good result reads as %v, followed by %q", got, rest)
	}
	for _, reply := range []string{good + "x", good[:len(good)-1], result + good} {
		if rest, _ := scripts.ReadResults(reply, one, make([]limit.Result, 1)); rest != reply[len(result):] {
			t.Errorf("%x is more than the reply to one request, but only %x is left", reply, rest)
		}
	}
}

// Envoy Gateway can make a request with 256 rules of a policy, and several descriptors for each.
func TestDecide_ARequestOfManyBuckets(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	many := make([]limit.Charge, 2048)
	for i := range many {
		many[i] = charge(fmt.Sprint(i), minutely, 1)
	}
	results := decideBatch(t, client, many, []limit.Charge{charge("0", minutely, 1)})
	for i, r := range results[0] {
		if !r.Allowed || r.Remaining != 9 {
			t.Fatalf("bucket %d of the first request says %+v, want it admitted with 9 left", i, r)
		}
	}
	if r := results[1][0]; !r.Allowed || r.Remaining != 8 {
		t.Errorf("the next request says %+v, want it admitted with 8 left", r)
	}
}

// The service checks a connection in this way. Some providers reject a script call without keys.
func TestDecide_AKeyWithoutAnArgumentDecidesNothing(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	client.LPush(t.Context(), "list", "x")
	before := snapshot(t, client)
	for _, key := range []string{"missing", "list"} {
		if reply, err := client.Eval(t.Context(), scripts.Decide(), []string{key}).Text(); reply != "" || err != nil {
			t.Errorf("with the key %s: %q, %v; want an empty reply", key, reply, err)
		}
	}
	if diff := cmp.Diff(before, snapshot(t, client)); diff != "" {
		t.Errorf("the script wrote (-before +after):\n%s", diff)
	}
}

// No admission that expires makes room in such a window.
func TestDecide_ASlidingWindowLoweredToZeroKeepsItsAdmissions(t *testing.T) {
	r := startReleases(t)
	want, now := model{map[string][]limit.LabeledState{}, map[string]int64{}}, int64(1<<50)
	open := limit.Bucket{Key: "k", Limits: []limit.Limit{limit.NewSlidingWindow(10, time.Hour)}}
	closed := limit.Bucket{Key: "k", Limits: []limit.Limit{limit.NewSlidingWindow(0, time.Hour)}}
	for i, step := range []struct {
		charge limit.Charge
		left   int64
	}{
		{open.Spend(1, 3, limit.IfAdmitted), 7},
		{open.Spend(1, 4, limit.IfAdmitted), 3},
		{closed.Spend(1, 1, limit.IfAdmitted), -7},
		{closed.Spend(1, 0, limit.Always), -7},
		{closed.Report(5), -12},
		{closed.Refund(2), -10},
		{closed.Read(0), -10},
		{open.Read(0), 0},
	} {
		now += 300 * limit.Micro
		charges := []limit.Charge{step.charge}
		reply, err := r.client.Do(t.Context(), append(decideArgs(r.todaySHA, charges), now)...).Text()
		if err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
		got := read(t, reply, charges)[0]
		if diff := cmp.Diff(want.decide(charges, now), got); diff != "" || got[0].Remaining != step.left {
			t.Errorf("step %d leaves %d, want %d (-go +lua):\n%s", i, got[0].Remaining, step.left, diff)
		}
	}
}

// A replica that was stalled returns its prefetched tokens after they have left the shorter of two windows.
func TestDecide_ExpiredPrefetchedTokensFreeNoOthers(t *testing.T) {
	r := startReleases(t)
	const start = int64(1 << 50)
	b := limit.Bucket{Key: "k", Limits: []limit.Limit{
		limit.NewSlidingWindow(1000, time.Second), limit.NewSlidingWindow(1000, time.Hour),
	}}
	prefetch, unused := b.Spend(1, 1, limit.IfAdmitted), b.Refund(10)
	prefetch.Ahead, unused.Ahead, unused.ChargedAt = 10, 10, start
	for _, step := range []struct {
		after  time.Duration
		charge limit.Charge
	}{
		{0, prefetch},
		{900 * time.Millisecond, b.Spend(1, 30, limit.IfAdmitted)},
		{time.Second + limit.AheadTime, unused},
	} {
		args := append(decideArgs(r.todaySHA, []limit.Charge{step.charge}), start+step.after.Microseconds())
		if err := r.client.Do(t.Context(), args...).Err(); err != nil {
			t.Fatal(err)
		}
	}
	got := make([]int64, len(b.Limits))
	for i, s := range storedAll(t, r.client, b.Key) {
		for _, a := range s.State.Admitted {
			got[i] += a.Tokens
		}
	}
	if want := []int64{30, 31}; !slices.Equal(got, want) {
		t.Errorf("the windows count %v tokens, want %v", got, want)
	}
}

func TestDecide_AFixedWindowKeepsItsExpiryUntilItIsEdited(t *testing.T) {
	labtest.AvoidMidnight(t, time.UTC)
	const day, marked = 24 * time.Hour, 1000 * 24 * time.Hour
	client := labtest.NewServer(t, lab.Config{}).Client()
	request := []limit.Charge{charge("a", limit.NewFixedWindow(10, 300*day), 1)}
	ttl := func() time.Duration { return client.PTTL(t.Context(), "a").Val() }

	decideBatch(t, client, request, request)
	if got := ttl(); got <= 0 || got > 300*day {
		t.Errorf("a new bucket that one batch charged twice has the TTL %v, want the rest of its window", got)
	}
	client.PExpire(t.Context(), "a", marked)
	if r := decide(t, client, request...)[0]; r.Remaining != 7 || ttl() < marked-day {
		t.Errorf("a further charge leaves %d tokens and the TTL %v, want 7 and %v", r.Remaining, ttl(), marked)
	}
	decide(t, client, charge("a", limit.NewFixedWindow(10, 150*day), 1))
	if got := ttl(); got <= 0 || got > 150*day {
		t.Errorf("after an edit the TTL is %v, want the rest of the new window", got)
	}
}
