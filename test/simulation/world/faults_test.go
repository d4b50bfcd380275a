package world_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/honestlimit/ratelimit/test/simulation/world"
)

// The second of three requests meets a fault in its first millisecond.
func TestFaults_DecideWhatBecomesOfACall(t *testing.T) {
	w := New(t)
	for _, tc := range []struct {
		kind   FaultKind
		trace  []string
		doubts []Doubt
	}{
		{kind: Freeze, trace: []string{"2.0000 master", "spend 1 (room, 8 left)"}},
		{kind: ClientPause, trace: []string{"2.0000 master", "spend 1 (room, 8 left)"}},
		{kind: RefuseWrites, trace: []string{"spend 1 -NOREPLICAS"}},
		// The service sees that the idle connection is closed, and sends nothing.
		{kind: Restart, trace: []string{"Redis is unavailable"}},
		{kind: Partition, trace: []string{"Redis is unavailable"}},
		{kind: DropBefore, trace: []string{"spend 1 NOT RUN UNANSWERED"}, doubts: []Doubt{{Policy: "p"}}},
		{kind: DropAfter, trace: []string{"spend 1 (room, 8 left) UNANSWERED"}, doubts: []Doubt{{Policy: "p", HasRun: true}}},
	} {
		for _, redis := range []Topology{Standalone, Sentinel, Cluster} {
			t.Run(string(tc.kind)+"/"+string(redis), func(t *testing.T) {
				h := history(redis, tenAnHour, 0, 1001*ms, 8*time.Second)
				h.Faults = []Fault{{Kind: tc.kind, At: time.Second, For: time.Second, Master: masterOfUser(redis)}}
				result := play(t, w, h)
				checkAnswers(t, result, Allowed, Unavailable, Allowed)
				check(t, "doubts", result.Doubts, tc.doubts)
				checkTrace(t, result, tc.trace...)
			})
		}
	}
}

// The replica dies while its call waits, so that its connection is closed.
func TestFaults_OnlyAFreezeRunsTheCallsOfClosedConnections(t *testing.T) {
	w := New(t)
	for _, tc := range []struct {
		kind   FaultKind
		used   int64
		doubts []Doubt
	}{
		{kind: Freeze, used: 1, doubts: []Doubt{{Policy: "p", HasRun: true}}},
		{kind: ClientPause},
	} {
		t.Run(string(tc.kind), func(t *testing.T) {
			h := history(Standalone, tenAnHour, ms)
			h.Faults = []Fault{{Kind: tc.kind, For: time.Second}, {Kind: ReplicaDeath, At: 5 * ms, For: time.Second}}
			result := play(t, w, h)
			checkAnswers(t, result, Unanswered)
			checkUsed(t, result, tc.used)
			check(t, "doubts", result.Doubts, tc.doubts)
		})
	}
}

func TestRestart_LosesACallThatIsOnItsWay(t *testing.T) {
	h := history(Standalone, tenAnHour, 0)
	h.Faults = []Fault{{Kind: Restart, At: 250 * time.Microsecond, For: time.Second}}
	result := play(t, New(t), h)
	check(t, "doubts", result.Doubts, []Doubt{{Policy: "p"}})
	checkUsed(t, result, 0)
}

func TestDelay_MakesSomeCallsMissTheTimeout(t *testing.T) {
	h := history(Standalone, tenAnHour)
	for i := range 10 {
		h.Requests = append(h.Requests, Request{At: time.Duration(i) * 100 * ms, Path: "/a"})
	}
	h.Faults = []Fault{{Kind: Delay, For: 2 * time.Second}}
	result := play(t, New(t), h)
	for _, answer := range []Answer{Allowed, Unavailable} {
		if !slices.ContainsFunc(result.Records, func(r Record) bool { return r.Answer == answer && r.Answered > r.At+12*ms }) {
			t.Errorf("no slow answer is %s", answer)
		}
	}
	check(t, "doubts", result.Doubts, nil)
}

func TestPartition_SparesTheOtherReplicas(t *testing.T) {
	h := history(Standalone, tenAnHour, 500*ms, 600*ms)
	h.Replicas, h.Requests[1].Replica = 2, 1
	h.Faults = []Fault{{Kind: Partition, For: time.Second, Replica: 1}}
	checkAnswers(t, play(t, New(t), h), Allowed, Unavailable)
}

func TestReplicaDeath_SendsRequestsToTheNextReplica(t *testing.T) {
	h := history(Standalone, tokens, 0, 500*ms, 2*time.Second)
	h.Replicas, h.Requests[0].Runs = 2, 200*ms
	h.Faults = []Fault{{Kind: ReplicaDeath, At: 100 * ms, For: time.Second}}
	result := play(t, New(t), h)
	var called [][2]int
	for _, r := range result.Records {
		called = append(called, [2]int{r.Replica, r.EndReplica})
	}
	check(t, "replicas", called, [][2]int{{0, 1}, {1, 1}, {0, 0}})
	checkUsed(t, result, 3*30)
}

// A request ends while Redis refuses writes, so its report waits in the replica.
func TestReplicaDeath_LosesWhatTheProcessHolds(t *testing.T) {
	w, h := New(t), history(Standalone, tokens, 0)
	h.Requests[0].Runs, h.Requests[0].Tokens = 200*ms, 500
	h.Faults = []Fault{{Kind: RefuseWrites, At: 100 * ms, For: time.Second}}
	checkUsed(t, play(t, w, h), 500)
	h.Faults = append(h.Faults, Fault{Kind: ReplicaDeath, At: 1099 * ms, For: time.Second})
	checkUsed(t, play(t, w, h), 200)
}

func TestPlay_CountsLostDeferredCharges(t *testing.T) {
	h := history(Standalone, tokens, 0)
	h.Requests[0].Runs, h.Requests[0].Tokens = 200*ms, 500
	h.Faults = []Fault{{Kind: Restart, At: 100 * ms, For: 20 * time.Minute}}
	result := play(t, New(t), h)
	if r := result.Records[0]; result.Lost == 0 || !r.EndDegraded || r.EndCause == "" {
		t.Errorf("%d deferred charges are lost after %+v", result.Lost, r)
	}
}

// There are two failovers, and the first one loses the second request.
func TestFailover_PromotesAReplicaThatLacksTheLastWrites(t *testing.T) {
	w := New(t)
	for _, redis := range []Topology{Sentinel, Cluster} {
		for _, kind := range []FaultKind{CrashFailover, FreezeFailover} {
			t.Run(string(kind)+"/"+string(redis), func(t *testing.T) {
				h := history(redis, tenAnHour, 0, 900*ms, 1001*ms, 5*time.Second, 10*time.Second)
				h.Faults = []Fault{
					{Kind: kind, At: time.Second, For: 2 * time.Second, Master: masterOfUser(redis), Lag: 500 * ms},
					{Kind: kind, At: 6 * time.Second, For: 2 * time.Second, Master: masterOfUser(redis)},
				}
				result := play(t, w, h)
				checkAnswers(t, result, Allowed, Allowed, Unavailable, Allowed, Allowed)
				checkUsed(t, result, 3)
				doubts := []Doubt{{Policy: "p", IsLostInFailover: true}}
				if kind == FreezeFailover {
					doubts = append(doubts, Doubt{Policy: "p"})
				}
				check(t, "doubts", result.Doubts, doubts)
			})
		}
	}
}

// A policy with an estimate has two keys in one slot. They move at 2 and 3 seconds, and the slot at 4.
func TestMoveSlots_RedirectsKeyByKey(t *testing.T) {
	h := history(Cluster, tokens, 0, 1500*ms, 2500*ms, 3500*ms, 4500*ms)
	h.Requests[0].LosesEnd = true
	h.Faults = []Fault{{Kind: MoveSlots, At: time.Second, For: 3 * time.Second, Master: masterOfUser(Cluster)}}
	result := play(t, New(t), h)
	for i, want := range []string{"left)", "left)", "-TRYAGAIN", "-ASK", "-MOVED"} {
		at := fmt.Sprintf("%.2f", h.Requests[i].At.Seconds())
		first := slices.IndexFunc(result.Trace, func(line string) bool { return strings.HasPrefix(line, at) })
		if first < 0 || !strings.HasSuffix(result.Trace[first], want) {
			t.Errorf("the first reply at %s does not end with %s", at, want)
		}
	}
	checkTrace(t, result, "master 0, from replica 0")
	checkAnswers(t, result, Allowed, Allowed, Allowed, Allowed, Allowed)
	checkUsed(t, result, 200+4*30)
}
