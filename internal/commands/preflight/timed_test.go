//go:build timed

package preflight_test

import (
	"net"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// What is dead is reported in about the time that one server is waited for.
func TestRun_EndsSoonWhenNobodyAnswers(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // whose kernel accepts, and nobody else
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	for _, url := range []string{
		"redis://" + silent.Addr().String(), "sentinel://" + silent.Addr().String() + ",127.0.0.1:1/mymaster",
		"cluster://" + silent.Addr().String() + ",127.0.0.1:1",
	} {
		cfg := quick(url)
		cfg.Timeout = 200 * time.Millisecond
		got := run(t, cfg)
		if statuses(got)["reachable"] != report.Fail || got.Worst != report.Fail {
			t.Errorf("%s:\n%s", url, printed(t, got))
		}
		if got.Seconds > 5 {
			t.Errorf("%s: took %.1f s", url, got.Seconds)
		}
		cfg.Timeout, cfg.Total = time.Minute, 200*time.Millisecond
		if got := run(t, cfg); got.Seconds > 5 {
			t.Errorf("%s: took %.1f s, and was given 200 ms", url, got.Seconds)
		}
	}
}

// A server that falls silent in the middle of it costs one time-out for each account, and not one for each question.
func TestRun_WaitsOnceForAServerThatFallsSilent(t *testing.T) {
	greets := labtest.Healthy(func([]string) string { return "" })
	fake := labtest.NewFake(t, func(args []string) string {
		if args[0] == "ping" || args[0] == "hello" || args[0] == "auth" {
			return greets(args)
		}
		return ""
	})
	cfg := quick("redis://" + fake.Addr())
	cfg.Timeout = 400 * time.Millisecond
	cfg.Admin = redisconn.Access{Username: "operator", Password: "s3cret-and-long"}
	got := run(t, cfg)
	if statuses(got)["reachable"] != report.Fail {
		t.Error(printed(t, got))
	}
	// There are some forty questions.
	if got.Seconds > 8 {
		t.Errorf("took %.1f s", got.Seconds)
	}
}

func TestRun_WaitsOnceForAReplicaThatHangs(t *testing.T) {
	set := sentinelSet(t)
	cfg := quick(set.URL())
	cfg.Data, cfg.Sentinels, cfg.Admin = access(set.ServiceLogin()), access(set.SentinelLogin()), access(set.OperatorLogin())
	cfg.Timeout = 300 * time.Millisecond
	replica := set.Node("redis-2")
	if err := replica.Freeze(); err != nil {
		t.Fatal(err)
	}
	got := run(t, cfg)
	if err := replica.Thaw(); err != nil {
		t.Fatal(err)
	}
	s := statuses(got)
	if s["reachable"] != report.Fail || s["replicas"] != report.Warn || s["min-replicas"] != report.Warn {
		t.Errorf("statuses %v", s)
	}
	// There are some forty questions.
	if got.Seconds > 5 {
		t.Errorf("took %.1f s", got.Seconds)
	}
}
