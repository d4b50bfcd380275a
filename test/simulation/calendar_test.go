package simulation

import (
	"sync"
	"time"
)

const week = 7 * day

// calendar says where the fixed windows of a limit begin.
type calendar struct {
	Months int `yaml:"months,omitempty"`
	// Starts counts the days after Monday, or the months after January.
	Starts   int    `yaml:"starts,omitempty"`
	StartDay int    `yaml:"start_day,omitempty"`
	Zone     string `yaml:"zone,omitempty"`
}

var locations sync.Map // by name, because each is read from a file

func (c calendar) location() *time.Location {
	if known, ok := locations.Load(c.Zone); ok {
		return known.(*time.Location)
	}
	location, err := time.LoadLocation(c.Zone)
	if err != nil {
		panic(err)
	}
	locations.Store(c.Zone, location)
	return location
}

// end returns the end of the window in which t lies.
func (c calendar) end(t time.Time, window time.Duration) time.Time {
	if c.Months == 0 && window != day && window != week {
		return t.Add(window - time.Duration(t.UnixNano())%window)
	}
	local := t.In(c.location())
	year, month, today := local.Date()
	switch {
	case c.Months > 0:
		for ; ; month++ {
			lastDay := time.Date(year, month+1, 0, 0, 0, 0, 0, time.UTC).Day()
			begins := time.Date(year, month, min(max(1, c.StartDay), lastDay), 0, 0, 0, 0, local.Location())
			if (int(month-time.January)-c.Starts)%c.Months == 0 && begins.After(t) {
				return begins
			}
		}
	case window == week:
		daysPassed := (int(local.Weekday()-time.Monday) - c.Starts + 14) % 7
		return time.Date(year, month, today+7-daysPassed, 0, 0, 0, 0, local.Location())
	default:
		return time.Date(year, month, today+1, 0, 0, 0, 0, local.Location())
	}
}
