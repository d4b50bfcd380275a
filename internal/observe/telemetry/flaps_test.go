package telemetry

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

func TestFlaps_NeedRepeatedOutagesOfOneServer(t *testing.T) {
	for name, c := range map[string]struct {
		from    failure.State
		servers string // a letter for each opening
		pause   time.Duration
		want    bool
	}{
		"stalls":                        {failure.Closed, "aaa", 4 * time.Second, true},
		"stalls of one master of three": {failure.Closed, "abcaa", time.Second, true},
		"rare stalls":                   {failure.Closed, "aaaaaa", 6 * time.Second, false},
		"a failover, and a fork":        {failure.Closed, "abb", time.Second, false},
		"one failure of all masters":    {failure.Closed, "abcdef", time.Second, false},
		"the probes of one outage":      {failure.HalfOpen, "aaaaaa", time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var f Flaps
			for _, server := range c.servers {
				time.Sleep(c.pause)
				f.Note(failure.Transition{Address: string(server), From: c.from, To: failure.Open})
			}
			if now := time.Now(); f.ShouldAvoid(now) != c.want || f.AreRecent(now) != c.want {
				t.Errorf("%s: got %t and %t, want %t", name, f.ShouldAvoid(now), f.AreRecent(now), c.want)
			}
			if later := time.Now().Add(time.Minute); f.ShouldAvoid(later) || f.AreRecent(later) {
				t.Errorf("%s: the flaps still count after a minute", name)
			}
		})
	}
}
