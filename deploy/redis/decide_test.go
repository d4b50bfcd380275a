package redisconf_test

import (
	"cmp"
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

// redis is the answer of a pod's Redis. Unless the fields say otherwise, it waits on port 6380, copies nobody, and has
// restarted from a snapshot. Without progress and offset, it is empty.
type redis struct {
	host, master     string
	announces        string // if the address has led to another pod
	progress, offset int
	open, linked     bool
	ran, promoted    bool
}

func (r redis) String() string {
	yes, port := map[bool]string{true: "yes", false: "no"}, map[bool]int{true: 6379, false: 6380}
	return fmt.Sprintf("%s %d replica-announce-ip %s progress %d offset %d keys %d master %s linked %s promoted %s ran %s",
		r.host, port[r.open], cmp.Or(r.announces, r.host), r.progress, r.offset, min(r.progress, 1),
		cmp.Or(r.master, "unchosen"), yes[r.linked], yes[r.promoted], yes[r.ran])
}

// sentinel is the answer of a pod's Sentinel. Unless flags says otherwise, it finds the master down.
type sentinel struct {
	host, names, flags string
	epoch              int64
}

func (s sentinel) String() string {
	return fmt.Sprintf("%s 26379 name mymaster ip %s port 6379 runid %s flags %s role-reported master config-epoch %d quorum 2",
		s.host, s.names, strings.Repeat("f", 40), cmp.Or(s.flags, "s_down,master"), s.epoch)
}

// decision is what the pod "a" does. Its variables are written as name=value.
type decision struct {
	name, variables string
	answers         []any
	want, reason    string
}

func wantDecisions(t *testing.T, decisions []decision) {
	t.Helper()
	for _, d := range decisions {
		var args []string
		for variable := range strings.FieldsSeq("me=a is_overdue=1 waited=0 lonely=0 longest_wait=300 is_restored=0 " + d.variables) {
			args = append(args, "-v", variable)
		}
		var answers strings.Builder
		for _, answer := range d.answers {
			fmt.Fprintln(&answers, answer)
		}
		cmd := exec.CommandContext(t.Context(), "awk", append(args, "-f", "decide.awk")...)
		cmd.Stdin = strings.NewReader(answers.String())
		out, err := cmd.CombinedOutput()
		got := string(out)
		if err != nil || !strings.HasPrefix(got, d.want+" ") || !strings.Contains(got, d.reason) || strings.Count(got, "\n") != 1 {
			t.Errorf("%s: want %q with %q, got %q (%v)", d.name, d.want, d.reason, got, err)
		}
	}
}

const none = "none" // the master of a master

func TestDecide_TheNewestOfThreeLeads(t *testing.T) {
	t.Parallel()
	a, b, c := redis{host: "a", progress: 900}, redis{host: "b", progress: 900}, redis{host: "c", progress: 900}
	newerB := redis{host: "b", progress: 1000}
	wantDecisions(t, []decision{
		{"a first installation", "", []any{redis{host: "a"}, redis{host: "b"}, redis{host: "c"}}, "lead a", ""},
		{"of equal ones, the first", "", []any{c, b, a}, "lead a", ""},
		{"and not the second", "me=b", []any{c, b, a}, "delay -", "until a"},
		{"progress is a number", "", []any{a, newerB, c}, "delay -", "until b"},
		{"an empty volume", "", []any{redis{host: "a", master: none}, b, c, sentinel{host: "a", names: "a"}}, "delay -", "until b"},
		{"a replaced master has the highest offset", "", []any{redis{host: "a", progress: 900, offset: 9e9}, newerB, c}, "delay -", "until b"},
		{
			"volumes without progress", "",
			[]any{redis{host: "a", offset: 50}, redis{host: "b", offset: 60}, redis{host: "c"}},
			"delay -", "until b",
		},
		{"the newest cannot reach the others", "waited=10", []any{a, newerB, c}, "lead b", ""},
		{
			"the newest copies a master that this pod cannot reach", "waited=999",
			[]any{a, redis{host: "b", progress: 1000, master: "c"}},
			"delay -", "until b",
		},
		{"a pod is loading", "waited=999", []any{a, b, "c 6380 replica-announce-ip c LOADING Redis is loading"}, "wait -", "c has loaded"},
		{"this pod is loading", "", []any{"a 6380 replica-announce-ip a LOADING Redis is loading", b, c}, "keep -", ""},
		{"Sentinel can still promote a pod", "waited=29", []any{a, b, redis{host: "c", open: true, master: "b"}}, "delay -", "Sentinels 30 s"},
		{"but has not", "waited=30", []any{a, b, redis{host: "c", open: true, master: "b"}}, "lead a", ""},
		{"a stale address leads to a pod twice", "", []any{a, b, redis{host: "c", announces: "b", progress: 900}}, "delay -", "third pod"},
	})
}

func TestDecide_TwoWaitForTheThirdAsFarAsTheyMayHaveForgotten(t *testing.T) {
	t.Parallel()
	restarted, running := redis{host: "a", progress: 900}, redis{host: "a", progress: 900, ran: true}
	older, empty := redis{host: "b", progress: 800}, redis{host: "b"}
	for _, c := range []struct {
		name, variables string
		answers         []any
		seconds         int
	}{
		{"the newer has run on", "", []any{running, older}, 2},
		{"one of two equal ones has run on", "me=b", []any{restarted, redis{host: "b", progress: 900, ran: true}}, 2},
		{"the newer has restarted", "", []any{restarted, redis{host: "b", progress: 800, ran: true}}, 30},
		{"one has run on, and one is empty", "", []any{running, empty}, 30},
		{"one has restarted, and one is empty", "", []any{restarted, empty}, 300},
		{"both are empty", "", []any{redis{host: "a"}, empty}, 300},
		{"the chart's value", "longest_wait=1e+06", []any{restarted, empty}, 1000000},
	} {
		waited := func(seconds int) string { return fmt.Sprint(c.variables, " waited=", seconds) }
		wantDecisions(t, []decision{
			{c.name, waited(c.seconds - 1), c.answers, "delay -", fmt.Sprintf("up to %d s", c.seconds)},
			{c.name, waited(c.seconds), c.answers, "lead", ""},
			{c.name, waited(9e8) + " longest_wait=forever", c.answers, "delay -", "without a limit"},
		})
	}
	wantDecisions(t, []decision{
		{"one pod", "waited=999", []any{running}, "wait -", "second pod"},
		{"three never wait", "longest_wait=forever", []any{restarted, empty, redis{host: "c"}}, "lead a", ""},
	})
}

func TestDecide_AWaitingRedisCopiesOnlyACurrentMaster(t *testing.T) {
	t.Parallel()
	a, empty, named := redis{host: "a", progress: 900}, redis{host: "a"}, sentinel{host: "a", names: "b", epoch: 9}
	serving := redis{host: "b", progress: 800, master: none, open: true, linked: true, ran: true}
	lone := redis{host: "b", progress: 900, master: none, open: true, ran: true}
	restarted, older := redis{host: "b", progress: 900, master: none, open: true}, redis{host: "b", progress: 899, master: none, open: true}
	rejects := "b 6379 AUTH failed: WRONGPASS invalid username-password pair NOAUTH Authentication required."
	wantDecisions(t, []decision{
		{"a master with a replica, even an older one", "", []any{a, serving, named}, "follow b", "restore.rdb"},
		{"no Sentinel answers", "", []any{a, serving}, "follow b", ""},
		{"the highest epoch counts", "", []any{a, serving, named, sentinel{host: "c", names: "c", epoch: 17e9}}, "wait -", "name, c"},
		{
			"the leader of a failover still has the old host", "",
			[]any{a, serving, sentinel{host: "c", names: "c", epoch: 9, flags: "master,failover_in_progress"}, named},
			"follow b", "",
		},
		{"never a replica", "", []any{a, redis{host: "b", master: "c", open: true, linked: true}, named}, "wait -", ""},
		{"during the copy", "", []any{redis{host: "a", master: "b"}, lone, named}, "keep -", ""},
		{"after the copy", "", []any{redis{host: "a", master: "b", linked: true}, serving, named}, "open -", ""},
		{"a master without a replica", "longest_wait=forever", []any{a, lone, named}, "follow b", ""},
		{"the same with an empty volume", "", []any{empty, lone, named}, "follow b", ""},
		{"unless no loss is accepted", "longest_wait=forever", []any{empty, lone, named}, "delay -", "without a limit"},
		{"one that was elected", "", []any{a, redis{host: "b", progress: 900, master: none, open: true, promoted: true}, named}, "follow b", ""},
		{"one that has only restarted", "waited=29", []any{a, restarted, named}, "delay -", "30 s"},
		{"after that wait", "waited=30", []any{a, restarted, named}, "follow b", ""},
		{"the same with an empty volume", "waited=299", []any{empty, restarted, named}, "delay -", "300 s"},
		{"the same with three pods", "", []any{empty, restarted, redis{host: "c"}, named}, "follow b", ""},
		{"an older one", "waited=30", []any{a, older, named}, "lead a", ""},
		{"the master rejects the password", "", []any{empty, rejects, sentinel{host: "a", names: "b", flags: "master"}}, "follow b", "Secret"},
		{"and its Sentinel finds it down", "", []any{empty, rejects, named}, "wait -", "b rejects OPERATOR_PASSWORD"},
		{"a backup replaces a serving master", "is_restored=1 waited=40", []any{a, serving, named}, "lead a", "backup"},
		{"after a DNS cache has expired", "is_restored=1 waited=39", []any{a, serving, named}, "delay -", "backup"},
		{"but not alone", "is_restored=1 waited=40", []any{a}, "wait -", "second pod"},
	})
}

func TestDecide_TheLastMasterReturnsIfPort6380IsClosed(t *testing.T) {
	t.Parallel()
	a, own, other := redis{host: "a", progress: 900, master: none}, sentinel{host: "a", names: "a"}, sentinel{host: "b", names: "a"}
	wantDecisions(t, []decision{
		{"at first", "lonely=9", []any{a, own, other}, "probe -", "open port 6380"},
		{"later", "lonely=10", []any{a, own, other}, "open -", ""},
		{"no other pod runs", "lonely=10", []any{a, own}, "wait -", ""},
		{"the pods have swapped addresses", "lonely=10", []any{a, own, other, redis{host: "b", announces: "c"}}, "wait -", ""},
		{"it has been replaced", "lonely=10", []any{a, own, sentinel{host: "b", names: "b", epoch: 1}}, "wait -", ""},
	})
}

func TestDecide_ARedisWithoutALinkLeavesPort6379UnlessItIsCurrent(t *testing.T) {
	t.Parallel()
	master, named := redis{host: "a", progress: 900, master: none, open: true}, sentinel{host: "a", names: "a"}
	replica, namesB := redis{host: "a", progress: 900, master: "b", open: true}, sentinel{host: "b", names: "b", epoch: 1}
	wantDecisions(t, []decision{
		{"a master without replicas", "", []any{master, named}, "keep -", "cannot write"},
		{"that has been replaced", "", []any{master, named, namesB}, "withdraw -", "another master"},
		{"that has just been promoted", "is_overdue=0", []any{master, namesB}, "keep -", ""},
		{"that is older than another pod", "", []any{master, named, redis{host: "b", progress: 901}}, "withdraw -", "b has newer"},
		{"a replica without a master", "", []any{replica, namesB}, "withdraw -", ""},
		{"whose master cannot write", "", []any{replica, namesB, redis{host: "b", progress: 903, master: none, open: true}}, "keep -", ""},
		{"whose master has written", "", []any{replica, namesB, redis{host: "b", progress: 904, master: none, open: true}}, "withdraw -", ""},
		{
			"whose master has another replica", "",
			[]any{replica, namesB, redis{host: "b", progress: 900, master: none, open: true, linked: true}},
			"withdraw -", "",
		},
		{"whose link is back", "", []any{redis{host: "a", master: "b", open: true, linked: true}}, "keep -", ""},
	})
}
