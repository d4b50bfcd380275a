package limit

import (
	"cmp"
	"errors"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // The image has no time zone database.
)

// Calendar says when fixed windows begin. With the zero value, periods are counted from the Unix epoch, so that
// a day begins at midnight UTC, and those of whole weeks begin on a Monday.
type Calendar struct {
	// Months is the length of the window in months, or 0 if Limit.Period is its length.
	Months uint8
	// Shift is how many months after January a window of months begins, or how many days after Monday one of weeks.
	Shift uint8
	// DayShift is how many days after the first a window of months begins, but on the last day of a month at the latest.
	DayShift uint8
	// Zone is the IANA time zone of a window of whole days, empty for UTC.
	Zone string
}

const (
	day         = 24 * 3600 * Micro
	week        = 7 * day
	sinceMonday = 3 * day // at the epoch
)

// NewCalendarWindow returns the fixed window that admits so many tokens in 1, 2, 3, 4, 6 or 12 months of the calendar.
// Its Period is what Envoy counts for that time: 30 days a month, and 365 a year.
func NewCalendarWindow(tokens int64, months uint8) Limit {
	days := 30 * int64(months)
	if months == 12 {
		days = 365
	}
	return Limit{Algorithm: FixedWindow, Capacity: tokens, Period: days * day, Calendar: Calendar{Months: months}}
}

// Starts returns the names of the months or days with which the windows of l can begin. Calendar.Shift is an index of
// them. There are none unless l is a fixed window of several months or of whole weeks.
func (l Limit) Starts() (names []string) {
	switch {
	case l.Algorithm != FixedWindow:
	case l.Calendar.Months > 1:
		for m := time.January; m <= time.December; m++ {
			names = append(names, strings.ToLower(m.String()))
		}
	case l.Period%week == 0:
		for d := range time.Weekday(7) {
			names = append(names, strings.ToLower(((time.Monday + d) % 7).String()))
		}
	}
	return names
}

// FormatWindow writes the length of a window as a policy file does: 1h, or 1mo.
func (l Limit) FormatWindow() string {
	if l.Calendar.Months > 0 {
		return strconv.Itoa(int(l.Calendar.Months)) + "mo"
	}
	return FormatPeriod(l.Period)
}

func (l Limit) validateCalendar() error {
	switch c := l.Calendar; {
	case c.Months > 0 && (l.Algorithm != FixedWindow || 12%c.Months != 0):
		return errors.New("limit: only a fixed window can have months, and 1, 2, 3, 4, 6 or 12 of them")
	case c.Shift > 0 && int(c.Shift) >= len(l.Starts()):
		return errors.New("limit: the shift names no month or day with which this window can begin")
	case c.DayShift > 30 || c.DayShift > 0 && c.Months == 0:
		return errors.New("limit: only a window of months can begin on a day from 2 to 31")
	case c.Zone != "" && (l.Algorithm != FixedWindow || l.Period%day != 0 || !IsZone(c.Zone)):
		return errors.New("limit: only a fixed window of whole days can have a time zone, by its IANA name")
	}
	return nil
}

var zones sync.Map // of *time.Location, by name

// IsZone tells whether name is that of a time zone which is the same on every machine.
func IsZone(name string) bool {
	return name != "" && name != "Local" && name != "localtime" && location(name) != nil
}

func location(name string) *time.Location {
	if known, ok := zones.Load(name); ok {
		return known.(*time.Location)
	}
	zone, err := time.LoadLocation(name)
	// A receipt can name a zone, and a file has any number of names like Europe//Berlin.
	if err == nil && name == path.Clean(name) {
		zones.Store(name, zone)
	}
	return zone
}

// Around returns the start and the end of the fixed window in which a time lies, in microseconds since the epoch.
func (l Limit) Around(at int64) (start, end int64) { return l.Calendar.around(l.Period, at) }

// around returns the start and the end of the window in which a time lies. The start is at least 1, because a State
// at 0 is none.
func (c Calendar) around(period, at int64) (start, end int64) {
	if c.Zone == "" {
		return c.aroundInUTC(period, at)
	}
	zone := cmp.Or(location(c.Zone), time.UTC)
	start, end = c.aroundInUTC(period, at+offset(zone, at))
	if first, next := instant(zone, start), instant(zone, end); at < next {
		return max(1, first), next
	}
	// The clock was set back over midnight. The new window has begun all the same.
	start, end = c.aroundInUTC(period, end)
	return instant(zone, start), instant(zone, end)
}

// offset is how far the clocks of a zone are ahead of UTC at a time.
func offset(zone *time.Location, at int64) int64 {
	_, seconds := time.UnixMicro(at).In(zone).Zone()
	return int64(seconds) * Micro
}

// instant returns when the clocks of a zone first show a time, or skip it.
func instant(zone *time.Location, local int64) int64 {
	before, after := offset(zone, local-day), offset(zone, local+day)
	if first := local - max(before, after); before == after || first+offset(zone, first) >= local {
		return first
	}
	return local - min(before, after)
}

func (c Calendar) aroundInUTC(period, at int64) (start, end int64) {
	if c.Months == 0 {
		passed := at % period
		if period%week == 0 {
			passed = (at + period + sinceMonday - int64(c.Shift)*day) % period
		}
		return max(1, at-passed), at - passed + period
	}
	year, month, _ := time.UnixMicro(at).UTC().Date()
	month -= (month - time.January + 12 - time.Month(c.Shift)) % time.Month(c.Months)
	begin := func(windows time.Month) int64 {
		m := month + windows*time.Month(c.Months)
		lastDay := time.Date(year, m+1, 0, 0, 0, 0, 0, time.UTC)
		return min(time.Date(year, m, 1+int(c.DayShift), 0, 0, 0, 0, time.UTC).UnixMicro(), lastDay.UnixMicro())
	}
	if start = begin(0); at < start {
		return max(1, begin(-1)), start
	}
	return max(1, start), begin(1)
}
