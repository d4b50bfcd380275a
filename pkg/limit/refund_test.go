package limit_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestTimedRefund_AFixedWindowTakesOnlyWhatWasChargedInIt(t *testing.T) {
	at := func(month time.Month, day, hour int) int64 {
		return time.Date(2027, month, day, hour, 0, 0, 0, time.UTC).UnixMicro()
	}
	daily, billed := limit.NewFixedWindow(10, 24*time.Hour), limit.NewCalendarWindow(10, 1)
	billed.Calendar.DayShift, billed.Calendar.Zone = 14, "Europe/Berlin"
	now := at(time.January, 31, 12)
	for _, c := range []struct {
		limit      limit.Limit
		start, end int64
	}{
		{daily, at(time.January, 31, 0), at(time.February, 1, 0)},
		{limit.NewCalendarWindow(10, 1), at(time.January, 1, 0), at(time.February, 1, 0)},
		{billed, at(time.January, 14, 23), at(time.February, 14, 23)},
	} {
		used, _ := c.limit.Take(limit.State{}, now, 7)
		for chargedAt, want := range map[int64]int64{c.start - 1: 7, c.start: 5, c.end - 1: 5, c.end: 7} {
			if got := c.limit.TimedRefund(used, now, 2, chargedAt).Level; got != want {
				t.Errorf("%v, charged at %v: %d are used, want %d", c.limit, time.UnixMicro(chargedAt).UTC(), got, want)
			}
		}
	}
}

func TestTimedRefund_ASlidingWindowTakesItOffTheAdmissionOfTheCharge(t *testing.T) {
	const second = limit.Micro
	l := limit.NewSlidingWindow(100, 100*time.Second)
	times := []int64{1010 * second, 1040 * second, 1090 * second}
	state := func(tokens [3]int64) (s limit.State) {
		for i, n := range tokens {
			if n > 0 {
				s.Admitted = append(s.Admitted, limit.Admission{At: times[i], Tokens: n})
			}
		}
		return s
	}
	for _, c := range []struct {
		name              string
		chargedAt, tokens int64
		want              [3]int64
	}{
		{"a part of the charge", 1040 * second, 2, [3]int64{5, 3, 5}},
		{"a charge that was joined with later ones", 1036 * second, 2, [3]int64{5, 3, 5}},
		{"more than the admission holds", 1040 * second, 9, [3]int64{5, 0, 5}},
		{"a charge whose admission was refunded already", 1034 * second, 2, [3]int64{5, 5, 5}},
		{"a charge that is about to leave the window", 1008*second + 1, 2, [3]int64{3, 5, 5}},
		{"a charge that has left the window", 1008 * second, 2, [3]int64{5, 5, 5}},
	} {
		got := l.TimedRefund(state([3]int64{5, 5, 5}), 1108*second, c.tokens, c.chargedAt)
		if diff := cmp.Diff(state(c.want), got, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.name, diff)
		}
	}
}

// Whatever was charged and not refunded counts for a whole period, and the refund of a recent charge is never lost.
func TestTimedRefund_ASlidingWindowFollowsAnExactLog(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		l := limit.NewSlidingWindow(limit.MaxTokens, time.Duration(1+random.IntN(2000))*time.Millisecond)
		var s limit.State
		var log []limit.Admission
		now := int64(1 << 50)
		for range 300 {
			now += random.Int64N(2) * random.Int64N(l.Period/15)
			s = l.Advance(s, now)
			if len(log) == 0 || random.IntN(2) == 0 {
				log = append(log, limit.Admission{At: now, Tokens: 1 + random.Int64N(20)})
				s = l.Charge(s, now, log[len(log)-1].Tokens)
			} else {
				request := &log[random.IntN(len(log))]
				tokens, before := random.Int64N(request.Tokens+1), l.Report(s, now, 0).Remaining
				request.Tokens, s = request.Tokens-tokens, l.TimedRefund(s, now, tokens, request.At)
				isRecent := now-request.At < l.Period*9/10
				if got := l.Report(s, now, 0).Remaining - before; isRecent && got != tokens {
					t.Fatalf("%v took %d of a refund of %d", l, got, tokens)
				}
			}
			var used int64
			for _, request := range log {
				if request.At+l.Period > now {
					used += request.Tokens
				}
			}
			if got := l.Capacity - l.Report(s, now, 0).Remaining; got < used {
				t.Fatalf("%v counts %d tokens, but %d were used within its period", l, got, used)
			}
		}
	}
}
