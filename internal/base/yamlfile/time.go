package yamlfile

import (
	"cmp"
	"errors"
	"regexp"
	"time"
)

// ErrNoZone is the error for a time that is valid except for its missing time zone.
var ErrNoZone = errors.New("has no time zone: add Z for UTC, or an offset like +01:00")

// timeForm is a time as RFC 3339, YAML and SQL write it. The groups are the date, the hour and minute, the seconds,
// UTC, and the hours and minutes of an offset.
var timeForm = regexp.MustCompile(
	`^(\d{4}-\d\d-\d\d)[Tt ](\d\d:\d\d)(:\d\d(?:\.\d+)?)? ?(?:([Zz]|UTC)|([+-]\d\d)(?::?(\d\d))?)?$`)

// ParseTime reads every point in time that users write: a time with its zone, or a date, which means 00:00 UTC.
func ParseTime(text string) (time.Time, error) {
	if parts := timeForm.FindStringSubmatch(text); parts != nil {
		zone := "Z"
		switch {
		case parts[5] != "":
			zone = parts[5] + ":" + cmp.Or(parts[6], "00")
		case parts[4] == "":
			return time.Time{}, ErrNoZone
		}
		text = parts[1] + "T" + parts[2] + cmp.Or(parts[3], ":00") + zone
	}
	if t, err := time.Parse(time.DateOnly, text); err == nil {
		return t, nil
	}
	return time.Parse(time.RFC3339, text)
}
