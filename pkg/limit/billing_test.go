package limit_test

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Santiago and Havana change their clocks at midnight, and Lord Howe by half an hour.
func TestAround_DaysBeginWhenTheLocalDateChanges(t *testing.T) {
	for _, name := range []string{"Europe/Berlin", "America/Santiago", "America/Havana", "Australia/Lord_Howe", "Asia/Kathmandu"} {
		zone, err := time.LoadLocation(name)
		if err != nil {
			t.Fatal(err)
		}
		l := limit.NewFixedWindow(1, 24*time.Hour)
		l.Calendar.Zone = name
		date := func(at int64) int { return time.UnixMicro(at).In(zone).YearDay() }
		for at := time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC); at.Year() == 2024; at = at.Add(30 * time.Minute) {
			now := at.UnixMicro()
			start, end := l.Around(now)
			if date(start) != date(now) || date(end-1) != date(now) || date(start-1) == date(now) || date(end) == date(now) {
				t.Fatalf("%v is in the window from %v to %v", at.In(zone), time.UnixMicro(start).In(zone), time.UnixMicro(end).In(zone))
			}
		}
	}
}

func TestAround_MonthsBeginOnTheirStartDay(t *testing.T) {
	for _, c := range []struct {
		calendar       limit.Calendar
		at, start, end string
	}{
		{limit.Calendar{Months: 1, DayShift: 14}, "2027-01-14 23", "2026-12-15 00", "2027-01-15 00"},
		{limit.Calendar{Months: 1, DayShift: 30}, "2028-02-29 00", "2028-02-29 00", "2028-03-31 00"},
		{limit.Calendar{Months: 3, Shift: 1, DayShift: 9}, "2027-02-09 12", "2026-11-10 00", "2027-02-10 00"},
		{limit.Calendar{Months: 1, DayShift: 14, Zone: "America/New_York"}, "2027-03-15 03", "2027-02-15 05", "2027-03-15 04"},
	} {
		const layout = "2006-01-02 15"
		at, _ := time.Parse(layout, c.at)
		l := limit.NewCalendarWindow(1, c.calendar.Months)
		l.Calendar = c.calendar
		start, end := l.Around(at.UnixMicro())
		if from, to := time.UnixMicro(start).UTC().Format(layout), time.UnixMicro(end).UTC().Format(layout); from != c.start || to != c.end {
			t.Errorf("%+v: the window is from %s to %s", c, from, to)
		}
	}
}

func TestFixedWindow_AnotherBillingPeriodKeepsTheCount(t *testing.T) {
	for months, calendars := range [][]limit.Calendar{
		{{}, {Zone: "Asia/Tokyo"}, {Zone: "America/Denver"}},
		{{Months: 1}, {Months: 1, DayShift: 14}, {Months: 1, DayShift: 30, Zone: "Asia/Tokyo"}},
	} {
		l := limit.NewFixedWindow(10, time.Duration(1+29*months)*24*time.Hour)
		for at := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC); at.Month() < 4; at = at.Add(5 * time.Hour) {
			for _, from := range calendars {
				for _, to := range calendars {
					l.Calendar = from
					state, _ := l.Take(limit.State{}, at.UnixMicro(), 7)
					_, end := l.Around(at.UnixMicro())
					l.Calendar = to
					if _, r := l.Take(state, end-1, 0); r.Remaining != 3 {
						t.Fatalf("%v, from %+v to %+v: %d are left, want 3", at, from, to, r.Remaining)
					}
				}
			}
		}
	}
}

// billingPeriods returns fixed windows of 10 tokens.
func billingPeriods() (all []limit.Limit) {
	const day = 24 * time.Hour
	for length, calendars := range map[time.Duration][]limit.Calendar{
		day:       {{}, {Zone: "Asia/Tokyo"}, {Zone: "America/Denver"}, {Zone: "Atlantic/Azores"}},
		7 * day:   {{}, {Shift: 6}, {Shift: 2, Zone: "Europe/Berlin"}},
		30 * day:  {{}, {Months: 1}, {Months: 1, DayShift: 14}, {Months: 1, DayShift: 30, Zone: "Asia/Tokyo"}},
		90 * day:  {{Months: 3}, {Months: 3, Shift: 1, DayShift: 9}},
		365 * day: {{Months: 12}, {Months: 12, Shift: 3}},
	} {
		for _, c := range calendars {
			l := limit.NewFixedWindow(10, length)
			l.Calendar = c
			all = append(all, l)
		}
	}
	return all
}

// A denial writes nothing, so every request here sees the state of the last charge.
func TestFixedWindow_RetryAfterIsTrueAfterAnEdit(t *testing.T) {
	all := billingPeriods()
	for at := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC); at.Year() == 2027; at = at.Add(23 * time.Hour) {
		now := at.UnixMicro()
		for _, from := range all {
			exhausted, _ := from.Take(limit.State{}, now, 10)
			expires := now + from.UntilFull(exhausted, now)
			for _, to := range all {
				_, told := to.Take(exhausted, now, 1)
				if told.Allowed {
					if from.Period == to.Period && to.Calendar != (limit.Calendar{}) {
						t.Fatalf("%v, from %+v to %+v: the usage was reset", at, from, to)
					}
					continue
				}
				then := now + told.RetryAfter.Microseconds()
				_, before := to.Take(exhausted, then-1, 1)
				_, after := to.Take(exhausted, then, 1)
				if before.RetryAfter != time.Microsecond || !after.Allowed {
					t.Fatalf("%v, from %+v to %+v: told %v, but got %+v just before and %+v then", at, from, to, told.RetryAfter, before, after)
				}
				if from.Calendar != (limit.Calendar{}) && then > expires {
					t.Fatalf("%v, from %+v to %+v: told %v, but the bucket expires before that", at, from, to, told.RetryAfter)
				}
				if told.RetryAfter > 2*to.Window() {
					t.Fatalf("%v, from %+v to %+v: locked for %v", at, from, to, told.RetryAfter)
				}
			}
		}
	}
}

func TestFixedWindow_ACountMovesToTheNewBillingPeriodWhenItIsCharged(t *testing.T) {
	before, after := limit.NewCalendarWindow(10, 1), limit.NewCalendarWindow(10, 1)
	after.Calendar.DayShift = 14
	now := midnight(t, "2027-01-12")
	used, _ := before.Take(limit.State{}, now, 7)
	for _, c := range []struct {
		cost, left int64
		ends       string
	}{{0, 3, "2027-02-01"}, {4, 3, "2027-02-01"}, {-1, 4, "2027-02-01"}, {1, 2, "2027-01-15"}} {
		state, r := after.Take(used, now, c.cost)
		end := now + r.ResetAfter.Microseconds()
		if _, then := after.Take(state, end, 0); r.Remaining != c.left || end != midnight(t, c.ends) || then.Remaining != 10 {
			t.Errorf("a cost of %d: %+v, and %+v at the reset; want %d left until %s", c.cost, r, then, c.left, c.ends)
		}
	}
	deepestDebt := before.Charge(used, now, limit.MaxTokens)
	state := after.Charge(after.Advance(deepestDebt, now), now, 1)
	if end := now + after.UntilFull(state, now); end != midnight(t, "2027-01-15") {
		t.Errorf("a cost on top of the largest debt leaves it until %v", time.UnixMicro(end).UTC())
	}
}
