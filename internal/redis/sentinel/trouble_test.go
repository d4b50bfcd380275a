package sentinel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestWatcher_ExplainsWhyNoMasterIsKnown(t *testing.T) {
	healthy := play{id: id("a"), master: "10.0.0.1:6379"}
	locked := healthy
	locked.password = "s3cret"
	locked.override = map[string]string{
		"sentinel myid":                    "-NOAUTH Authentication required.\r\n",
		"sentinel get-master-addr-by-name": "-NOAUTH Authentication required.\r\n",
	}
	echo := healthy
	echo.override = map[string]string{"auth wrong-s3cret": "-ERR unknown command `auth`, with args beginning with: `wrong-s3cret`\r\n"}
	forbidden := healthy
	forbidden.override = map[string]string{"sentinel master": "-NOPERM this user has no permissions to run the 'sentinel|master' command\r\n"}
	for what, c := range map[string]struct {
		play     play
		cfg      Config
		is       error
		mentions string
	}{
		"another master's name": {healthy, Config{Master: "orders"}, ErrUnknownMaster, `master "orders"`},
		"no password":           {locked, Config{}, ErrNoSentinel, "NOAUTH"},
		"a wrong password": {
			locked,
			Config{Sentinels: redisconn.Access{Password: "wrong-s3cret"}},
			ErrNoSentinel, "login: WRONGPASS",
		},
		"a password too many": {
			echo,
			Config{Sentinels: redisconn.Access{Password: "wrong-s3cret"}},
			ErrNoSentinel, "login: ERR unknown command",
		},
		"a password file that is missing": {
			locked,
			Config{Sentinels: redisconn.Access{PasswordFile: "/nonexistent/password"}},
			ErrNoSentinel, "password file",
		},
		"an account without rights": {forbidden, Config{}, ErrNoSentinel, "NOPERM"},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t)
				c.cfg.Addresses = []string{n.fake(c.play).Addr()}
				r := n.watch(c.cfg)
				r.await("the Sentinel was tried", func(s Stats) bool { return s.Sentinels[0].LastError != "" })
				checkExplanation(t, r, c.is, c.mentions)
			})
		})
	}
}

func checkExplanation(t *testing.T, r *rig, is error, mentions string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := r.Resolve(ctx)
	if !errors.Is(err, is) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(fmt.Sprint(err), mentions) {
		t.Errorf("Resolve: %v\nwant one that is %q and mentions %q", err, is, mentions)
	}
	if all := fmt.Sprintf("%v %+v %v", err, r.Stats(), r.Watcher); strings.Contains(all, "s3cret") {
		t.Errorf("the password shows: %s", all)
	}
}

// TestWatcher_TellsTheCause: a store that cannot find its master says what the Sentinels lack, and not that Redis is away.
func TestWatcher_TellsTheCause(t *testing.T) {
	certs := labtest.NewCertificates(t)
	secure, locked := labtest.NewServer(t, lab.Config{TLS: certs}).Addr(), labtest.NewServer(t, lab.Config{Password: "right"}).Addr()
	for want, cfg := range map[failure.Cause]Config{
		failure.CauseCertificate: {Addresses: []string{secure}, Sentinels: redisconn.Access{TLS: true}},
		failure.CauseCredentials: {Addresses: []string{locked}, Sentinels: redisconn.Access{PasswordFile: "/nonexistent"}},
		failure.CauseAuth:        {Addresses: []string{locked}, Sentinels: redisconn.Access{Password: "wrong"}},
	} {
		t.Run(want.String(), func(t *testing.T) {
			t.Parallel()
			r := watchWith(t, cfg, patient)
			breaker, err := failure.NewBreaker(failure.BreakerConfig{})
			if err != nil {
				t.Fatal(err)
			}
			s := redisstore.New(r.Watcher, breaker, redisstore.Config{})
			ctx, cancel := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { s.Run(ctx) })
			defer running.Wait()
			defer cancel()
			labtest.Eventually(t, "the store knows the cause", func() bool { return s.Stats().LastError.Cause == want })
		})
	}
}

func TestWatcher_ExplainsThatNobodyAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		f := n.fake(play{override: map[string]string{"sentinel myid": labtest.HangUp}})
		r := n.watch(Config{Addresses: []string{f.Addr(), "127.0.0.1:1"}})
		r.await("both were tried", func(s Stats) bool {
			return s.Sentinels[0].LastError != "" && s.Sentinels[1].LastError != ""
		})
		checkExplanation(t, r, ErrNoSentinel, "0 of 2 Sentinels")
		labtest.Eventually(t, "both are reported, and that there is no quorum", func() bool {
			return len(r.problems()) == 2 && len(r.quorumsTold()) == 1
		})
	})
}

// Each of the two connections to a Sentinel is refused again and again, which is no news after the first time.
func TestWatcher_ReportsOnceThatItIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		var refusals atomic.Int32
		f := n.NewServer(func([]string) string {
			refusals.Add(1)
			return "-NOAUTH Authentication required.\r\n"
		})
		r := n.watch(Config{Addresses: []string{f.Addr()}})
		labtest.Eventually(t, "it is refused again and again", func() bool { return refusals.Load() > 20 })
		if told := r.problems()[f.Addr()]; len(told) != 1 {
			t.Errorf("reported %q, want one line", told)
		}
	})
}

// None of these may end the process, keep another Sentinel from being heard, or make anything of what was sent.
func TestWatcher_SurvivesWhatIsNoSentinel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		const address = "sentinel get-master-addr-by-name"
		replies := map[string]map[string]string{
			"an endless array":       {"sentinel myid": "*2000000000\r\n"},
			"an endless word":        {"sentinel myid": "$2000000000\r\n"},
			"an endless line":        {"sentinel myid": "+" + strings.Repeat("x", 1<<20)},
			"a deep nest":            {"sentinel myid": strings.Repeat("*1\r\n", 10000)},
			"negative lengths":       {"sentinel myid": "*-2\r\n"},
			"a web server":           {"sentinel myid": "HTTP/1.1 400 Bad Request\r\n\r\n"},
			"no address":             {address: array("10.0.0.9")},
			"an address of nothing":  {address: array("", "0")},
			"a port too high":        {address: array("10.0.0.9", "65536")},
			"a host with a line":     {address: array("10.0.0.9\r\nX", "6379")},
			"an address of arrays":   {address: "*2\r\n*0\r\n*0\r\n"},
			"an epoch of letters":    {"sentinel master": array("config-epoch", "new")},
			"an epoch below zero":    {"sentinel master": array("config-epoch", "-1")},
			"an odd number of words": {"sentinel master": array("config-epoch", "1", "flags")},
			"a master of integers":   {"sentinel master": "*2\r\n:1\r\n:2\r\n"},
			"a master that is a word": {
				"sentinel master": "+OK\r\n",
			},
		}
		good := n.fake(play{id: id("a"), master: "10.0.0.1:6379"})
		cfg := Config{Addresses: []string{good.Addr()}}
		named := map[string]string{}
		for what, override := range replies {
			bad := n.fake(play{id: id("b"), master: "10.0.0.9:6379", epoch: 9, override: override})
			cfg.Addresses = append(cfg.Addresses, bad.Addr())
			named[bad.Addr()] = what
		}
		r := n.watch(cfg)
		for address, what := range named {
			r.await(what+" was tried", func(s Stats) bool {
				isTried := func(one Member) bool { return one.Address == address && one.LastError != "" }
				return slices.ContainsFunc(s.Sentinels, isTried)
			})
		}
		if got := r.resolve(); got != "10.0.0.1:6379" {
			t.Errorf("Resolve = %s, want what the only true one says", got)
		}
		if s := r.Stats(); s.Reachable != 1 {
			t.Errorf("%d Sentinels are taken for true, want 1", s.Reachable)
		}
	})
}

func TestNew_ReportsEveryFault(t *testing.T) {
	_, err := New(Config{
		Master: "my master", Addresses: []string{"nowhere"}, NAT: map[string]string{"10.0.0.1:6379": "x"}, Data: redisconn.Access{CertFile: "x"},
	})
	for _, part := range []string{
		"one word", `"nowhere" is not host:port`, "NAT", "certificate",
	} {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("New: %v\nwant %q in it", err, part)
		}
	}
	if _, err := New(Config{Master: name}); err == nil {
		t.Error("New without Sentinels = nil error, want one")
	}
}
