package problems

import (
	"strings"
	"testing"
)

func TestHasGoneQuiet_OnlyAfterSteadyTraffic(t *testing.T) {
	for history, want := range map[string]bool{
		"xxxxxx........": true, "xxxxxx.......": false, "xxxxx........": false, ".xxxx.xxxxx..........": true,
		"..........xxxxxx........": false, "xxx...xxx...xxx........": false,
	} {
		var trend []int64
		for _, step := range strings.TrimLeft(history, ".") { // A trend has no zeros at its start.
			trend = append(trend, int64(strings.Count(string(step), "x")))
		}
		if got := hasGoneQuiet(trend, len(history)); got != want {
			t.Errorf("%s: got %v, want %v", history, got, want)
		}
	}
}
