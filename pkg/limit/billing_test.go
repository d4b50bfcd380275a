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
