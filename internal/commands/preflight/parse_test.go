package preflight

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestParseClients_TellsReplicasAndSentinelsApart(t *testing.T) {
	got := parseClients("id=3 addr=10.0.0.2:4 name= flags=S user=replication cmd=replconf\n" +
		"id=4 addr=10.0.1.1:5 name=sentinel-06f3dad5-cmd flags=N user=sentinel cmd=ping\n" +
		"id=5 addr=10.0.1.1:6 name=sentinel-06f3dad5-pubsub flags=P user=sentinel cmd=subscribe\n" +
		"id=6 addr=10.0.1.9:7 name= flags=N user=ratelimit cmd=evalsha\nnonsense\n")
	want := map[string][]string{"replica": {"replication"}, "sentinel": {"sentinel"}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestParseBufferLimit_FindsTheReplicas(t *testing.T) {
	for setting, want := range map[string][3]int64{
		"normal 0 0 0 slave 268435456 67108864 60 pubsub 1 2 3": {268435456, 67108864, 60},
		"replica 1 2 3": {1, 2, 3},
	} {
		hard, soft, seconds, ok := parseBufferLimit(setting)
		if got := [3]int64{hard, soft, seconds}; !ok || got != want {
			t.Errorf("parseBufferLimit(%q) = %v, %t, want %v", setting, got, ok, want)
		}
	}
	for _, setting := range []string{"", "normal 0 0 0", "slave 1 2", "slave a b c"} {
		if _, _, _, ok := parseBufferLimit(setting); ok {
			t.Errorf("parseBufferLimit(%q) found limits", setting)
		}
	}
}

// The cases are those of Redis' documentation of replica selection.
func TestCandidates_AreChosenAsSentinelDoes(t *testing.T) {
	const downAfter = 5 * time.Second
	for name, c := range map[string]struct{ replica, want string }{
		"healthy":                   {"slave-priority=100", ""},
		"down":                      {"slave-priority=100,flags=slave;s_down", "is down"},
		"disconnected":              {"slave-priority=100,flags=slave;disconnected", "cannot be reached"},
		"silent":                    {"slave-priority=100,info-refresh=30001", "cannot be reached"},
		"priority 0":                {"slave-priority=0", "has priority 0"},
		"without a master for 50 s": {"slave-priority=100,master-link-down-time=50000", ""},
		"without a master for over 50 s ": {"slave-priority=100,master-link-down-time=50001", "has been disconnected from " +
			"the master for too long"},
	} {
		replica := fields(c.replica, ",")
		replica["flags"] = strings.ReplaceAll(replica["flags"], ";", ",")
		if got := newCandidate(replica, downAfter).refusal; got != c.want {
			t.Errorf("%s: refusal %q, want %q", name, got, c.want)
		}
	}
	order := []candidate{
		{priority: 50, offset: 1, runID: "z"},
		{priority: 100, offset: 9, runID: "b"},
		{priority: 100, offset: 9, runID: "c"},
		{priority: 100, offset: 8, runID: "a"},
	}
	if !slices.IsSortedFunc(order, compareCandidates) {
		t.Error("the lower priority wins, then the higher offset, then the smaller run ID")
	}
}
