package limit_test

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

const (
	second = int64(limit.Micro)
	minute = 60 * second
	year   = 365 * 24 * 3600 * second
	epoch  = 1_800_000_000 * second
)

func perSecond(tokens int64) limit.Rate {
	return limit.Rate{Micro: tokens * limit.Micro, Period: second}
}

func bucket(capacity int64, rate limit.Rate) limit.Limit {
	return limit.NewTokenBucket(capacity*limit.Micro, rate)
}

// step is one charge at a moment, and what must come of it.
type step struct {
	at, cost int64 // at: microseconds after the first step
	want     limit.Result
}

func run(t *testing.T, l limit.Limit, steps []step) {
	t.Helper()
	if err := l.Validate(); err != nil {
		t.Fatal(err)
	}
	var s limit.State
	for i, st := range steps {
		var got limit.Result
		s, got = l.Take(s, epoch+st.at, st.cost)
		if diff := cmp.Diff(st.want, got); diff != "" {
			t.Errorf("step %d: Take(at %d, cost %d) (-want +got):\n%s", i, st.at, st.cost, diff)
		}
	}
}

func allowed(remaining int64, reset time.Duration) limit.Result {
	return limit.Result{Allowed: true, Remaining: remaining, ResetAfter: reset}
}

func denied(remaining int64, wait time.Duration) limit.Result {
	return limit.Result{Remaining: remaining, RetryAfter: wait, ResetAfter: wait}
}

// never is the answer to a cost above the capacity.
func never(remaining int64, reset time.Duration) limit.Result {
	return limit.Result{Remaining: remaining, RetryAfter: limit.Never, ResetAfter: reset}
}

func TestLimit_TakeFromTokenBucket(t *testing.T) {
	tests := map[string]struct {
		limit limit.Limit
		steps []step
	}{
		"burst, then the rate": {bucket(2, perSecond(1)), []step{
			{0, 1, allowed(1, time.Second)},
			{0, 1, allowed(0, time.Second)},
			{0, 1, denied(0, time.Second)},
			{second - 1, 1, denied(0, time.Microsecond)},
			{second, 1, allowed(0, time.Second)},
		}},
		"a cost of 0 asks for one and charges nothing": {bucket(1, perSecond(1)), []step{
			{0, 0, allowed(1, 0)},
			{0, 1, allowed(0, time.Second)},
			{0, 0, denied(0, time.Second)},
			{second, 0, allowed(1, 0)},
			{second, 1, allowed(0, time.Second)},
		}},
		"a cost above the capacity never fits": {bucket(3, perSecond(1)), []step{
			{0, 4, never(3, 0)},
			{0, 3, allowed(0, time.Second)},
			{0, 4, never(0, time.Second)},
		}},
		"a denied charge takes nothing": {bucket(5, perSecond(1)), []step{
			{0, 3, allowed(2, time.Second)},
			{0, 3, denied(2, time.Second)},
			{0, 2, allowed(0, time.Second)},
		}},
		"a negative cost is given back, up to a full bucket": {bucket(5, perSecond(1)), []step{
			{0, 4, allowed(1, time.Second)},
			{second / 2, -2, allowed(3, time.Second/2)},
			{second / 2, -9, allowed(5, 0)},
			{second / 2, 5, allowed(0, time.Second)},
		}},
		"a step back of the clock neither mints nor locks": {bucket(1, perSecond(1)), []step{
			{0, 1, allowed(0, time.Second)},
			{-3600 * second, 1, denied(0, time.Second)},
			{-3599 * second, 1, allowed(0, time.Second)},
		}},
		"a jump forward fills it once": {bucket(2, perSecond(1)), []step{
			{0, 2, allowed(0, time.Second)},
			{100 * year, 3, never(2, 0)},
			{100 * year, 2, allowed(0, time.Second)},
		}},
		"a rate that no microsecond divides": {bucket(1, limit.Rate{Micro: limit.Micro, Period: 7}), []step{
			{0, 1, allowed(0, 7*time.Microsecond)},
			{6, 1, denied(0, time.Microsecond)},
			{7, 1, allowed(0, 7*time.Microsecond)},
		}},
		"the largest bucket at the slowest rate": {
			bucket(limit.MaxTokens, limit.Rate{Micro: limit.Micro, Period: year}),
			[]step{
				{0, limit.MaxTokens, allowed(0, 365*24*time.Hour)},
				{0, 1, denied(0, 365*24*time.Hour)},
				{0, limit.MaxTokens, denied(0, limit.Forever)},
				{year, 1, allowed(0, 365*24*time.Hour)},
				{2*year - 1, 1, denied(0, time.Microsecond)},
			},
		},
		"the largest bucket at the fastest rate": {bucket(limit.MaxTokens, perSecond(limit.MaxRate)), []step{
			{0, limit.MaxTokens, allowed(0, time.Microsecond)},
			{1, 2, denied(1, time.Microsecond)},
			{2, 2, allowed(0, time.Microsecond)},
		}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) { run(t, tt.limit, tt.steps) })
	}
}

func TestLimit_TakeFromSlidingWindow(t *testing.T) {
	perMinute := limit.NewSlidingWindow(10, time.Minute)
	tests := map[string]struct {
		limit limit.Limit
		steps []step
	}{
		"every token comes back after a minute": {perMinute, []step{
			{0, 7, allowed(3, time.Minute)},
			{20 * second, 3, allowed(0, 40*time.Second)},
			{20 * second, 1, denied(0, 40*time.Second)},
			{20 * second, 8, denied(0, time.Minute)},
			{minute - 1, 1, denied(0, time.Microsecond)},
			{minute, 7, allowed(0, 20*time.Second)},
		}},
		"a cost of 0 asks for one and charges nothing": {perMinute, []step{
			{0, 0, allowed(10, 0)},
			{0, 10, allowed(0, time.Minute)},
			{0, 0, denied(0, time.Minute)},
		}},
		"a cost above the limit never fits": {perMinute, []step{{0, 11, never(10, 0)}}},
		"a negative cost is given back, up to a full bucket": {perMinute, []step{
			{0, 6, allowed(4, time.Minute)},
			{30 * second, 4, allowed(0, 30*time.Second)},
			{30 * second, -5, allowed(5, 30*time.Second)},
			{30 * second, -9, allowed(10, 0)},
		}},
		"a step back of the clock keeps what counts": {perMinute, []step{
			{0, 10, allowed(0, time.Minute)},
			{-3600 * second, 1, denied(0, time.Minute)},
			{-3600*second + minute, 1, allowed(9, time.Minute)},
		}},
		"a short time is remembered as its end": {limit.NewSlidingWindow(48, time.Minute), []step{
			{0, 4, allowed(44, time.Minute)},
			{1 * second, 3, allowed(41, 59*time.Second)},
			{2 * second, 41, allowed(0, 58*time.Second)}, // joined with the one before
			{minute, 5, denied(4, 2*time.Second)},
			{minute + 2*second, 48, allowed(0, time.Minute)},
		}},
		"more than a sixteenth of the limit is not held back": {perMinute, []step{
			{0, 4, allowed(6, time.Minute)},
			{1 * second, 3, allowed(3, 59*time.Second)},
			{2 * second, 3, allowed(0, 58*time.Second)},
			{minute, 5, denied(4, time.Second)},
		}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) { run(t, tt.limit, tt.steps) })
	}
}

// randomLimit covers the whole allowed range, slow and large ones as often as usual ones.
func randomLimit(r *rand.Rand) limit.Limit {
	tokens := 1 + r.Int64N([]int64{5, 1000, limit.MaxTokens}[r.IntN(3)])
	period := 1 + r.Int64N([]int64{1000, minute, limit.MaxPeriod}[r.IntN(3)])
	if r.IntN(2) == 0 {
		return limit.NewSlidingWindow(tokens, time.Duration(period)*time.Microsecond)
	}
	most := limit.MaxRate * min(period, second)
	l := limit.NewTokenBucket(tokens*limit.Micro+r.Int64N(limit.Micro), limit.Rate{Micro: 1 + r.Int64N(most), Period: period})
	if l.Capacity > limit.MaxTokens*limit.Micro {
		l.Capacity = limit.MaxTokens * limit.Micro
	}
	return l
}

// RetryAfter must be exact: a microsecond earlier the same cost is denied, at that time it is admitted.
func TestLimit_RetryAfterIsExact(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var checked int
	for range 20_000 {
		l := randomLimit(r)
		if l.Validate() != nil {
			continue
		}
		var s limit.State
		now := epoch
		for range 5 {
			cost := 1 + r.Int64N(l.Tokens())
			var got limit.Result
			s, got = l.Take(s, now, cost)
			if wait := got.RetryAfter.Microseconds(); !got.Allowed && wait < 1<<50 {
				checked++
				if _, early := l.Take(s, now+wait-1, cost); early.Allowed {
					t.Fatalf("%+v: cost %d at %+v is admitted before its RetryAfter of %d µs", l, cost, s, wait)
				}
				if _, due := l.Take(s, now+wait, cost); !due.Allowed {
					t.Fatalf("%+v: cost %d at %+v is denied after its RetryAfter of %d µs", l, cost, s, wait)
				}
			}
			now += r.Int64N(2 * l.Period)
		}
	}
	if checked < 1000 {
		t.Errorf("only %d denials were checked", checked)
	}
}

// A token bucket never admits more than its capacity plus what the rate makes, however its charges are spread, and
// loses not a microtoken to rounding.
func TestLimit_TokenBucketLosesAndMintsNothing(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 300 {
		rate := limit.Rate{Micro: 1 + r.Int64N(5*limit.Micro), Period: 1 + r.Int64N(1_000_000)}
		if rate.Validate() != nil {
			continue
		}
		l := bucket(1000, rate)
		s, _ := l.Take(limit.State{}, epoch, 1000)
		now, spent := epoch, int64(1000)
		for range 200 {
			// Steps too short for more than a token or two, so that nothing is lost to the brim.
			now += r.Int64N(max(2, 2*rate.Period*limit.Micro/rate.Micro))
			var got limit.Result
			if s, got = l.Take(s, now, 1); got.Allowed {
				spent++
			}
		}
		made := new(big.Int).Mul(big.NewInt(now-epoch), big.NewInt(rate.Micro))
		made.Div(made, big.NewInt(rate.Period))
		want := 1000*limit.Micro + made.Int64() - spent*limit.Micro
		if s = l.Advance(s, now); s.Level != want {
			t.Fatalf("%+v: %d microtokens left, want %d", l, s.Level, want)
		}
	}
}

// "1 in 10 s" means 1 in 10 s to a client that asks every second.
func TestLimit_SlidingWindowAdmitsWhatItSays(t *testing.T) {
	for _, tokens := range []int64{1, 2, 3, 5} {
		l := limit.NewSlidingWindow(tokens, 10*time.Second)
		var s limit.State
		var admitted int64
		for now := epoch; now < epoch+minute; now += second {
			var got limit.Result
			if s, got = l.Take(s, now, 1); got.Allowed {
				admitted++
			}
		}
		if admitted != 6*tokens {
			t.Errorf("%d per 10 s admitted %d in a minute, want %d", tokens, admitted, 6*tokens)
		}
	}
}

// exactWindow remembers every admission of a sliding window.
type exactWindow struct {
	limit    limit.Limit
	admitted []limit.Admission
	total    int64
}

// counted is the number of tokens admitted in the window that ends at now.
func (w *exactWindow) counted(now int64) (tokens int64) {
	for _, a := range slices.Backward(w.admitted) {
		if a.At <= now-w.limit.Period {
			break
		}
		tokens += a.Tokens
	}
	return tokens
}

func (w *exactWindow) admit(now, cost int64) {
	w.admitted = append(w.admitted, limit.Admission{At: now, Tokens: cost})
	w.total += cost
}

// However requests arrive, no span of one window, wherever it begins, ever sees more than the limit; and where more
// arrives than is allowed, nearly as much is admitted as if every request were remembered.
func TestLimit_SlidingWindowHoldsInEveryWindow(t *testing.T) {
	var admitted, possible int64
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 5))
		l := limit.NewSlidingWindow(1+r.Int64N([]int64{3, 20, 500}[r.IntN(3)]), time.Second)
		seen, ideal := exactWindow{limit: l}, exactWindow{limit: l}
		most := 1 + r.Int64N(min(l.Capacity, 5))
		var s limit.State
		now, gap := epoch, second
		for range 3000 {
			if r.IntN(50) == 0 { // a flood, a steady stream, or nearly silence
				gap = 1 + r.Int64N(4*second/l.Capacity)
				now += r.Int64N(2 * second)
			}
			now += r.Int64N(2 * gap)
			cost := 1 + r.Int64N(most)
			var got limit.Result
			if s, got = l.Take(s, now, cost); got.Allowed {
				seen.admit(now, cost)
			} else if counted := seen.counted(now); 16*(counted+cost) <= 15*l.Capacity {
				t.Fatalf("seed %d: a cost of %d is denied beside %d of %d tokens", seed, cost, counted, l.Capacity)
			}
			if counted := seen.counted(now); counted > l.Capacity {
				t.Fatalf("seed %d: %d tokens in one window of %d", seed, counted, l.Capacity)
			}
			if ideal.counted(now)+cost <= l.Capacity {
				ideal.admit(now, cost)
			}
			if len(s.Admitted) > 57 {
				t.Fatalf("seed %d: %d admissions are remembered", seed, len(s.Admitted))
			}
		}
		admitted, possible = admitted+seen.total, possible+ideal.total
	}
	t.Logf("%d tokens admitted, %.1f %% of what an exact window admits", admitted, 100*float64(admitted)/float64(possible))
	if admitted < possible*95/100 {
		t.Errorf("%d tokens admitted, where an exact window admits %d", admitted, possible)
	}
}

func TestLimit_SlidingWindowAllowsARecurringBatch(t *testing.T) {
	l := limit.NewSlidingWindow(1000, time.Hour)
	var s limit.State
	for i := range int64(5 * 600) {
		var got limit.Result
		if s, got = l.Take(s, epoch+i/600*60*minute+i%600*second/5, 1); !got.Allowed {
			t.Fatalf("request %d of run %d is denied", i%600, i/600)
		}
	}
}

// Refunds keep admissions small, and each longer window has room for more of them.
func TestLimit_SlidingWindowKeepsALogThatReleasesRead(t *testing.T) {
	var s limit.State
	now, longest := epoch, 0
	for window := time.Millisecond; window < 1000*time.Hour; window *= 20 {
		l := limit.NewSlidingWindow(1000, window)
		for range 360 {
			now += l.Period / 400
			s = l.Charge(l.Advance(s, now), now, -99)
			s = l.Charge(s, now, 100)
			longest = max(longest, len(s.Admitted))
		}
	}
	if longest != 99 {
		t.Errorf("the longest log has %d admissions, want 99", longest)
	}
}

func TestLimit_Validate(t *testing.T) {
	tests := map[string]struct {
		limit limit.Limit
		valid bool
	}{
		"one a year":              {bucket(1, limit.Rate{Micro: limit.Micro, Period: year}), true},
		"slower than one a year":  {bucket(1, limit.Rate{Micro: limit.Micro / 2, Period: year}), false},
		"a million a second":      {bucket(1, perSecond(1_000_000)), true},
		"more than that":          {bucket(1, perSecond(1_000_001)), false},
		"a billion tokens":        {bucket(1_000_000_000, perSecond(1)), true},
		"more than 32 bits":       {bucket(1<<32, perSecond(1)), false},
		"less than a token":       {limit.NewTokenBucket(limit.Micro-1, perSecond(1)), false},
		"no rate":                 {bucket(1, limit.Rate{}), false},
		"window of a microsecond": {limit.NewSlidingWindow(1, time.Microsecond), true},
		"window below one":        {limit.NewSlidingWindow(1, time.Nanosecond), false},
		"window of a year":        {limit.NewSlidingWindow(1, 366*24*time.Hour), true},
		"window longer than that": {limit.NewSlidingWindow(1, 367*24*time.Hour), false},
		"a window of nothing, which denies everything": {limit.NewSlidingWindow(0, time.Second), true},
		"the zero limit":       {limit.Limit{}, false},
		"an unknown algorithm": {limit.Limit{Algorithm: 9, Capacity: 1, Period: 1}, false},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if err := tt.limit.Validate(); (err == nil) != tt.valid {
				t.Errorf("Validate(%+v) = %v, want valid: %v", tt.limit, err, tt.valid)
			}
		})
	}
}

// A fixed window is whole again when the clock begins the next one, whatever was charged.
func TestLimit_TakeFromFixedWindow(t *testing.T) {
	day := limit.NewFixedWindow(3, 24*time.Hour)
	midnight := time.Date(2027, 1, 16, 0, 0, 0, 0, time.UTC).UnixMicro() - epoch
	run(t, day, []step{
		{midnight - 10*second, 2, allowed(1, 10*time.Second)},
		{midnight - second, 2, denied(1, time.Second)},
		{midnight - second, 1, allowed(0, time.Second)},
		{midnight - 1, 1, denied(0, time.Microsecond)},
		{midnight, 3, allowed(0, 24*time.Hour)},
		{midnight + second, 4, never(0, 24*time.Hour-time.Second)},
		{midnight + second, -2, allowed(2, 24*time.Hour-time.Second)},
		{midnight + second, -2, allowed(3, 0)},
	})
}

func TestLimit_FixedWindowsFollowTheCalendar(t *testing.T) {
	now := time.Date(2026, 12, 17, 13, 45, 30, 0, time.UTC) // a Thursday
	for window, next := range map[time.Duration]time.Time{
		time.Second:         time.Date(2026, 12, 17, 13, 45, 31, 0, time.UTC),
		time.Minute:         time.Date(2026, 12, 17, 13, 46, 0, 0, time.UTC),
		time.Hour:           time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC),
		24 * time.Hour:      time.Date(2026, 12, 18, 0, 0, 0, 0, time.UTC),
		7 * 24 * time.Hour:  time.Date(2026, 12, 21, 0, 0, 0, 0, time.UTC), // a Monday
		14 * 24 * time.Hour: time.Date(2026, 12, 28, 0, 0, 0, 0, time.UTC),
	} {
		_, got := limit.NewFixedWindow(1, window).Take(limit.State{}, now.UnixMicro(), 1)
		if want := next.Sub(now); got.ResetAfter != want {
			t.Errorf("a window of %v ends in %v, want %v", window, got.ResetAfter, want)
		}
	}
}

// What is charged although it does not fit has to be repaid before anything is admitted, up to a bound.
func TestLimit_Debt(t *testing.T) {
	for _, tt := range []struct {
		limit       limit.Limit
		cost        int64
		debt        int64
		until, free time.Duration // until one token, and until the bucket is full
	}{
		{bucket(10, perSecond(1)), 15, 5, 6 * time.Second, 15 * time.Second},
		{bucket(10, perSecond(1)), 1_000_000, 100, 101 * time.Second, 110 * time.Second},
		{bucket(limit.MaxTokens, perSecond(1000)), 5e9, limit.MaxTokens, 1_000_000_001 * time.Millisecond, 2_000_000 * time.Second},
		{limit.NewSlidingWindow(10, time.Minute), 15, 5, time.Minute, time.Minute},
		{limit.NewSlidingWindow(10, time.Minute), 1_000_000, 100, time.Minute, time.Minute},
		{limit.NewFixedWindow(10, time.Minute), 15, 5, time.Minute, time.Minute},
		{limit.NewFixedWindow(10, time.Minute), 1_000_000, 100, time.Minute, time.Minute},
	} {
		now := epoch - epoch%minute
		s := tt.limit.Charge(tt.limit.Advance(limit.State{}, now), now, tt.cost)
		_, r := tt.limit.Take(s, now, 0)
		if r != denied(-tt.debt, tt.until) {
			t.Errorf("%v after a cost of %d: %+v; want a debt of %d and %v to wait", tt.limit, tt.cost, r, tt.debt, tt.until)
		}
		if got := tt.limit.UntilFull(s, now); got != tt.free.Microseconds() {
			t.Errorf("%v after a cost of %d is full in %d µs, want %v", tt.limit, tt.cost, got, tt.free)
		}
	}
}

func TestLimit_Window(t *testing.T) {
	if got, want := bucket(200, perSecond(100)).Window(), 2*time.Second; got != want {
		t.Errorf("Window of 200 tokens at 100/s = %v, want %v", got, want)
	}
	if got, want := limit.NewSlidingWindow(5, time.Minute).Window(), time.Minute; got != want {
		t.Errorf("Window = %v, want %v", got, want)
	}
}

// A reload that changes the limit under the same version keeps the bucket: what was spent stays spent.
func TestLimit_AChangedLimitKeepsItsBucket(t *testing.T) {
	slow := bucket(10, limit.Rate{Micro: limit.Micro, Period: minute + 1}) // prime to microtokens: leaves a rest
	s, _ := slow.Take(limit.State{}, epoch, 10)
	s, _ = slow.Take(s, epoch+minute, 0)
	s = slow.Advance(s, epoch+minute)
	if s.Rest == 0 {
		t.Fatal("the rate leaves no rest to test with")
	}
	tests := map[string]struct {
		limit limit.Limit
		want  limit.Result
	}{
		"a faster rate": {bucket(10, perSecond(1)), denied(0, time.Microsecond)},
		"less capacity": {bucket(1, perSecond(1)), denied(0, time.Microsecond)},
		"more capacity": {bucket(20, perSecond(1)), denied(0, time.Microsecond)},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if _, got := tt.limit.Take(s, epoch+minute, 1); got != tt.want {
				t.Errorf("Take = %+v, want %+v", got, tt.want)
			}
		})
	}
}

func BenchmarkLimit_Take(b *testing.B) {
	for name, l := range map[string]limit.Limit{
		"algorithm=token_bucket":   bucket(1_000_000, perSecond(1_000_000)),
		"algorithm=sliding_window": limit.NewSlidingWindow(1_000_000, time.Minute),
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			var s limit.State
			now := epoch
			for b.Loop() {
				now++
				s, _ = l.Take(s, now, 1)
			}
		})
	}
}

func ExampleLimit_Take() {
	l := limit.NewTokenBucket(2*limit.Micro, limit.Rate{Micro: limit.Micro, Period: limit.Micro}) // 1/s, burst 2
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixMicro()
	var state limit.State
	for range 3 {
		var r limit.Result
		state, r = l.Take(state, now, 1)
		fmt.Println(r.Allowed, r.Remaining, r.RetryAfter)
	}
	// Output:
	// true 1 0s
	// true 0 0s
	// false 0 1s
}
