package world_test

import (
	"testing"
	"time"

	. "github.com/honestlimit/ratelimit/test/simulation/world"
)

// The second of three requests meets a fault in its first millisecond.
func TestFaults_DecideWhatBecomesOfACall(t *testing.T) {
	w := New(t)
	for _, tc := range []struct {
		kind   FaultKind
		fate   string
		doubts []Doubt
	}{
		{kind: Freeze, fate: "spend 1 (room, 8 left)"},
		{kind: ClientPause, fate: "spend 1 (room, 8 left)"},
		{kind: RefuseWrites, fate: "spend 1 -NOREPLICAS"},
		{kind: Restart},
		{kind: Partition},
		{kind: DropBefore, fate: "spend 1 NOT RUN UNANSWERED", doubts: []Doubt{{Policy: "p"}}},
		{kind: DropAfter, fate: "spend 1 (room, 8 left) UNANSWERED", doubts: []Doubt{{Policy: "p", HasRun: true}}},
	} {
		for _, redis := range []Topology{Standalone, Sentinel, Cluster} {
			t.Run(string(tc.kind)+"/"+string(redis), func(t *testing.T) {
				h := history(redis, tenAnHour, 0, 1001*ms, 8*time.Second)
				h.Faults = []Fault{{Kind: tc.kind, At: time.Second, For: time.Second, Master: masterOfUser(redis)}}
				result := play(t, w, h)
				checkAnswers(t, result, Allowed, Unavailable, Allowed)
				check(t, "doubts", result.Doubts, tc.doubts)
				checkTrace(t, result, tc.fate)
			})
		}
	}
}
