package policy_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestParse_ReadsWindowsOfTheCalendar(t *testing.T) {
	for text, want := range map[string]string{
		"fixed_window: {limit: 1, window: 1mo}":                 "{Months:1 Shift:0 DayShift:0 Zone:}",
		"fixed_window: {limit: 1, window: 12mo, starts: april}": "{Months:12 Shift:3 DayShift:0 Zone:}",
		"fixed_window: {limit: 1, window: 2w, starts: sunday}":  "{Months:0 Shift:6 DayShift:0 Zone:}",
		"fixed_window: {limit: 1, window: 1w, starts: sundy}":   "sunday",
		"fixed_window: {limit: 1, window: 1d, starts: sunday}":  "needs a fixed_window of whole weeks",
		"fixed_window: {limit: 1, window: 5mo}":                 "want a part of the year",
		"fixed_window: {limit: 1, window: 0mo}":                 "want a part of the year",
		"sliding_window: {limit: 1, window: 1mo}":               "cannot slide",
	} {
		set, err := policy.Parse("p.yaml",
			[]byte("{domain: d, policies: [{endpoint_id: a, descriptor: [{key: k}], fail_mode: fail_open, "+text+"}]}"))
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%+v", set.Domain("d").Policies()[0].Limits[0].Calendar)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
