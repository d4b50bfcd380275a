package sentinel

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

func TestWatcher_ResolvesAndTellsOfTheFirstMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		f := n.fake(play{id: id("a"), master: "10.0.0.1:6379", epoch: 3, replicas: []string{"10.0.0.2:6379"}})
		w, err := New(Config{Master: name, Addresses: []string{f.Addr()}})
		if err != nil {
			t.Fatal(err)
		}
		moved := w.Moved()
		if isClosed(moved) {
			t.Error("Moved is closed before anything is known")
		}
		r := n.watch(Config{Addresses: []string{f.Addr()}, Data: redisconn.Access{Username: "rl", DB: 4}})
		wanted := redisconn.Target{Address: "10.0.0.1:6379", Username: "rl", DB: 4}
		if diff := cmp.Diff(wanted, r.target()); diff != "" {
			t.Errorf("Resolve (-want +got):\n%s", diff)
		}
		wanted.Address = "10.0.0.2:6379"
		if diff := cmp.Diff([]redisconn.Target{wanted}, r.Replicas()); diff != "" {
			t.Errorf("Replicas (-want +got):\n%s", diff)
		}
		labtest.Eventually(t, "the hook hears of the master", func() bool { return len(r.switched()) == 1 })
		if diff := cmp.Diff([]Switch{{To: "10.0.0.1:6379", Epoch: 3}}, r.switched()); diff != "" {
			t.Errorf("Switched (-want +got):\n%s", diff)
		}
		if s := r.Stats(); s.Switches != 0 || s.Epoch != 3 || s.Since.IsZero() || s.Agreeing != 1 || s.Needed != 2 ||
			s.HealthyReplicas() != 1 {
			t.Errorf("Stats = %+v", s)
		}
	})
}

func TestWatcher_MovesOnAnAnnouncement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		p := play{id: id("a"), master: "10.0.0.1:6379", epoch: 3}
		f := n.fake(p)
		r := n.watch(Config{Addresses: []string{f.Addr()}})
		r.resolve()
		synctest.Wait()
		moved := r.Moved()
		// The announcement comes with the next subscription. What it is asked meanwhile must not contradict it.
		p.master, p.epoch = "10.0.0.2:6379", 4
		p.events = pmessage("+odown", "master mymaster 10.0.0.1 6379 #quorum 2/2") +
			pmessage("+switch-master", "othermaster 10.0.0.1 6379 10.0.0.9 6379") +
			pmessage("+switch-master", "mymaster 10.0.0.1 6379 10.0.0.2 6379")
		var announced atomic.Pointer[time.Time]
		f.Say(func(args []string) string {
			switch {
			case args[0] == "psubscribe":
				announced.CompareAndSwap(nil, new(time.Now()))
			case announced.Load() == nil:
				return "" // no answer may be what moves it
			}
			return acting(p)(args)
		})
		f.Cut()
		timeout := time.NewTimer(labtest.Timeout)
		defer timeout.Stop()
		select {
		case <-moved:
			if delay := time.Since(*announced.Load()); delay != 0 {
				t.Errorf("moved %v after the announcement, want at once", delay)
			}
		case <-timeout.C:
			t.Fatalf("not moved; stats: %+v", r.Stats())
		}
		if got := r.resolve(); got != "10.0.0.2:6379" {
			t.Errorf("Resolve = %s, want the new master", got)
		}
		if isClosed(r.Moved()) {
			t.Error("Moved stays closed after the move")
		}
		r.await("the epoch is confirmed", func(s Stats) bool { return s.Epoch == 4 && s.Switches == 1 })
	})
}

// While a failover ends, a Sentinel may change its mind between two of its answers. They do not belong together.
func TestWatcher_BelievesNoAnswerThatWasTorn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		old, p := play{id: id("a"), master: "10.0.0.1:6379"}, play{id: id("a"), master: "10.0.0.2:6379", epoch: 2}
		asked := 0
		var mu sync.Mutex
		f := n.NewServer(func(args []string) string {
			mu.Lock()
			defer mu.Unlock()
			if len(args) > 1 && strings.EqualFold(args[1], "get-master-addr-by-name") {
				if asked++; asked == 1 {
					return acting(old)(args)
				}
			}
			return acting(p)(args)
		})
		r := n.watch(Config{Addresses: []string{f.Addr()}})
		if got := r.resolve(); got != "10.0.0.2:6379" {
			t.Errorf("Resolve = %s: the old address was joined to the new epoch", got)
		}
	})
}

func TestWatcher_FollowsTheNewestOfThoseThatDisagree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		a := n.fake(play{id: id("a"), master: "10.0.0.1:6379", epoch: 3})
		b := n.fake(play{id: id("b"), master: "10.0.0.2:6379", epoch: 4})
		r := n.watch(Config{Addresses: []string{a.Addr(), b.Addr()}})
		r.await("the master with the higher epoch is taken", func(s Stats) bool {
			return s.Master == "10.0.0.2:6379" && s.Known == 2 && s.Reachable == 2 && s.Agreeing == 1
		})
	})
}

func TestWatcher_LearnsSentinelsThroughNAT(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		behind := n.fake(play{id: id("b"), master: "10.0.0.1:6379"})
		p := play{id: id("a"), master: "10.0.0.1:6379", peers: []string{"10.0.0.8:26379"}, replicas: []string{"10.0.0.2:6379"}}
		front := n.fake(p)
		r := n.watch(Config{
			Addresses: []string{front.Addr()}, Data: redisconn.Access{TLS: true},
			NAT: map[string]string{"10.0.0.8:26379": behind.Addr(), "10.0.0.1:6379": "gate.example:7001"},
		})
		r.await("the other Sentinel answers", func(s Stats) bool { return s.Known == 2 && s.Reachable == 2 })
		target := r.target()
		if target.Address != "gate.example:7001" || target.TLS.ServerName != "10.0.0.1" {
			t.Errorf("Resolve = %s verified as %s, want gate.example:7001 as 10.0.0.1", target.Address, target.TLS.ServerName)
		}
		if got := r.Replicas(); len(got) != 1 || got[0].Address != "10.0.0.2:6379" {
			t.Errorf("Replicas = %+v", got)
		}
		if s := r.Stats(); s.Master != "10.0.0.1:6379" {
			t.Errorf("Stats.Master = %s, want it as announced", s.Master)
		}
	})
}

// A deployment that announces names, and clients that know the same Sentinels by other names.
func TestWatcher_CountsASentinelOnceWhateverItsAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		p := play{id: id("a"), master: "redis-0.example:6379", epoch: 1}
		f := n.fake(p)
		configured, announced, anonymous := n.fake(p), n.fake(p), n.fake(p)
		p.peers = []string{announced.Addr() + "=" + p.id, anonymous.Addr()}
		f.Say(acting(p))
		configured.Say(acting(p))
		anonymous.Say(acting(p))
		r := n.watch(Config{Addresses: []string{f.Addr(), configured.Addr()}})
		r.await("the address without an id was tried and given up", func(s Stats) bool {
			return s.Known == 2 && s.Reachable == 2 && s.Agreeing == 1 && len(anonymous.Dials()) > 0 && anonymous.Conns() == 0
		})
		if dials := len(announced.Dials()); dials != 0 {
			t.Errorf("%d connections to an address of a Sentinel that is watched already", dials)
		}
		if got := r.resolve(); got != "redis-0.example:6379" {
			t.Errorf("Resolve = %s, want the host as announced", got)
		}
	})
}

func TestWatcher_LearnsABoundedNumberOfSentinels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		p := play{id: id("a"), master: "10.0.0.1:6379"}
		for i := range 100 {
			p.peers = append(p.peers, fmt.Sprintf("127.0.0.1:%d", i+1))
		}
		r := n.watch(Config{Addresses: []string{n.fake(p).Addr()}})
		r.await("some are learnt", func(s Stats) bool { return s.Known == maxSentinels })
	})
}

func TestWatcher_ForgetsLearntSentinelsThatNobodyNamesAnyMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		p := play{id: id("a"), master: "10.0.0.1:6379", peers: []string{"127.0.0.1:1"}}
		f := n.fake(p)
		times := defaultTiming
		times.poll, times.forget = 20*time.Millisecond, time.Nanosecond
		r := n.watchWith(Config{Addresses: []string{f.Addr(), "127.0.0.1:2"}}, times)
		r.await("it is learnt", func(s Stats) bool { return s.Known == 3 })
		p.peers = nil
		f.Say(acting(p))
		r.await("it is forgotten, unlike the configured one", func(s Stats) bool {
			isSeed := func(one Member) bool { return one.Address == "127.0.0.1:2" }
			return s.Known == 2 && slices.ContainsFunc(s.Sentinels, isSeed)
		})
	})
}

func TestWatcher_NoticesHalfOpenConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		f := n.fake(play{id: id("a"), master: "10.0.0.1:6379"})
		r := n.watch(Config{Addresses: []string{f.Addr()}})
		well := func(s Stats) bool { return s.Agreeing == 1 && s.Sentinels[0].Subscribed }
		r.await("it is watched", well)
		f.Freeze()
		time.Sleep(defaultTiming.poll + defaultTiming.timeout)
		synctest.Wait()
		if s := r.Stats(); s.Reachable != 0 || s.Agreeing != 0 || s.Sentinels[0].Subscribed {
			t.Errorf("Stats = %+v, want both connections given up", s)
		}
		if got := r.resolve(); got != "10.0.0.1:6379" {
			t.Errorf("Resolve = %s, want the last known master", got)
		}
		f.Thaw()
		r.await("it is watched again", well)
	})
}

func TestWatcher_ASentinelThatHangsDelaysNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		hung := n.fake(play{override: map[string]string{"sentinel myid": "", "psubscribe *": ""}})
		a := n.fake(play{id: id("a"), master: "10.0.0.1:6379"})
		b := n.fake(play{id: id("b"), master: "10.0.0.1:6379"})
		times := defaultTiming
		times.timeout = labtest.Timeout
		r := n.watchWith(Config{Addresses: []string{hung.Addr(), a.Addr(), b.Addr()}}, times)
		start := time.Now()
		if got := r.resolve(); got != "10.0.0.1:6379" || time.Since(start) != 0 {
			t.Errorf("Resolve = %s after %v, want the master at once", got, time.Since(start))
		}
	})
}

func TestWatcher_ReadsCredentialsAnewForEveryConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		file := filepath.Join(t.TempDir(), "password")
		write := func(password string) {
			if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("old")
		p := play{id: id("a"), master: "10.0.0.1:6379", password: "new"}
		f := n.fake(p)
		r := n.watch(Config{
			Addresses: []string{f.Addr()}, Sentinels: redisconn.Access{PasswordFile: file}, Data: redisconn.Access{PasswordFile: file},
		})
		r.await("the old one is refused", func(s Stats) bool {
			return strings.Contains(s.Sentinels[0].LastError, "WRONGPASS")
		})
		write("new")
		if got := r.target().Password; got != "new" {
			t.Errorf("Resolve: password %q, want the new one", string(got))
		}
	})
}

func TestWatcher_SuspectAsksAtOnceButNotInAStorm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		p := play{id: id("a"), master: "10.0.0.1:6379"}
		questions := make(chan struct{}, 1000)
		f := n.NewServer(func(args []string) string {
			if len(args) > 1 && strings.EqualFold(args[1], "master") {
				questions <- struct{}{}
			}
			return acting(p)(args)
		})
		times := defaultTiming
		times.poll, times.alert = time.Hour, time.Hour
		r := n.watchWith(Config{Addresses: []string{f.Addr()}}, times)
		r.resolve()
		r.await("it is subscribed", func(s Stats) bool { return s.Sentinels[0].Subscribed })
		time.Sleep(time.Second) // The question that follows the subscription is over by now.
		before := len(questions)
		for since := time.Duration(0); since <= 3*suspectSpacing; since += time.Millisecond {
			r.Suspect()
			synctest.Wait()
			if got, want := len(questions)-before, 1+int(since/suspectSpacing); got != want {
				t.Fatalf("%d questions after %v, want %d", got, since, want)
			}
			time.Sleep(time.Millisecond)
		}
	})
}

func TestWatcher_ShowsNothingThatAnAdministratorSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		p := play{id: id("a"), master: "10.0.0.1:6379"}
		p.events = pmessage("+set", "master mymaster 10.0.0.1 6379 auth-pass s3cret") +
			pmessage("+s3cret", "s3cret s3cret") + pmessage("+sdown", "master mymaster 10.0.0.1 6379")
		r := n.watch(Config{Addresses: []string{n.fake(p).Addr()}})
		labtest.Eventually(t, "all three are heard", func() bool { return len(r.told()) >= 3 })
		if all := fmt.Sprintf("%+v", r.told()); strings.Contains(all, "s3cret") {
			t.Errorf("events = %s", all)
		}
		if e := r.told()[2]; e.Name != "+sdown" || e.Kind != "master" || e.Address != "10.0.0.1:6379" {
			t.Errorf("event = %+v", e)
		}
	})
}

// What was on its way when a Sentinel was removed must not make it a voter again.
func TestWatcher_HearsNothingFromARemovedSentinel(t *testing.T) {
	w, err := New(Config{Master: name, Addresses: []string{"10.0.0.8:26379", "10.0.0.9:26379"}})
	if err != nil {
		t.Fatal(err)
	}
	c := w.sentinels["10.0.0.9:26379"]
	w.remove(c)
	w.answered(c, answer{claim: claim{master: "10.0.0.1:6379"}, asked: time.Now()})
	w.heard(c, switchEvent, "mymaster 10.0.0.1 6379 10.0.0.2 6379")
	w.failed(c, errChanging)
	if len(w.vote.voters) != 0 || len(w.sentinels) != 1 {
		t.Errorf("voters %v, Sentinels %v, want none and one", w.vote.voters, w.sentinels)
	}
}
