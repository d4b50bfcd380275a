package labtest_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestServer_Lifecycle(t *testing.T) {
	ctx := t.Context()
	s := labtest.NewServer(t, lab.Config{Password: "s3cret"})
	c := s.Client()
	if err := c.Set(ctx, "k", "v", 0).Err(); err != nil {
		t.Fatal(err)
	}
	s.Freeze()
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	frozen := redis.NewClient(&redis.Options{Addr: s.Addr(), ContextTimeoutEnabled: true, MaxRetries: -1})
	defer func() { _ = frozen.Close() }()
	if err := frozen.Ping(short).Err(); err == nil {
		t.Error("a frozen server answered")
	}
	s.Thaw()
	if got, err := c.Get(ctx, "k").Result(); err != nil || got != "v" {
		t.Errorf("after thaw: Get = %q, %v, want v", got, err)
	}
	s.Kill()
	if err := s.Client().Ping(ctx).Err(); err == nil {
		t.Error("a killed server answered")
	}
	s.Restart()
	if err := s.Client().Get(ctx, "k").Err(); !errors.Is(err, redis.Nil) {
		t.Errorf("after restart: Get: %v, want nil reply", err)
	}
}

func TestServer_SpeaksEveryTransport(t *testing.T) {
	certs := labtest.NewCertificates(t)
	for name, cfg := range map[string]lab.Config{
		"tcp": {}, "unix socket": {Unix: true}, "tls": {TLS: certs}, "tls with password": {TLS: certs, Password: "p"},
	} {
		t.Run(name, func(t *testing.T) {
			s := labtest.NewServer(t, cfg)
			if err := s.Client().Ping(t.Context()).Err(); err != nil {
				t.Errorf("%s: %v", s.URL(), err)
			}
		})
	}
}

func TestProxy_Weather(t *testing.T) {
	ctx := t.Context()
	s := labtest.NewServer(t, lab.Config{})
	p := labtest.NewProxy(t, s.Network(), s.Addr())
	c := redis.NewClient(&redis.Options{Addr: p.Addr(), Protocol: 2, DisableIdentity: true, MaxRetries: -1})
	defer func() { _ = c.Close() }()

	took := func() time.Duration {
		start := time.Now()
		if err := c.Ping(ctx).Err(); err != nil {
			t.Fatal(err)
		}
		return time.Since(start)
	}
	took()
	p.Delay(40 * time.Millisecond)
	if d := took(); d < 40*time.Millisecond {
		t.Errorf("with a delay of 40ms a ping took %v", d)
	}
	p.Drip(5 * time.Millisecond)
	if d := took(); d < 25*time.Millisecond { // +PONG\r\n are 7 bytes
		t.Errorf("dripping a byte each 5ms a ping took %v", d)
	}
	p.Blackhole()
	swallowed := make(chan error, 1)
	go func() { swallowed <- c.Ping(ctx).Err() }()
	select {
	case err := <-swallowed:
		t.Errorf("ping through a black hole: %v, want silence", err)
	case <-time.After(50 * time.Millisecond):
	}
	p.Cut()
	if err := <-swallowed; err == nil {
		t.Error("ping on a cut connection succeeded")
	}
	p.Heal()
	took()
}

func TestFake_Answers(t *testing.T) {
	ctx := t.Context()
	f := labtest.NewFake(t, labtest.Healthy(func(args []string) string {
		return "-LOADING the test wants it so, " + args[0] + "\r\n"
	}))
	c := redis.NewClient(&redis.Options{Addr: f.Addr(), DisableIdentity: true, MaxRetries: -1})
	defer func() { _ = c.Close() }()
	if err := c.Get(ctx, "k").Err(); !redis.IsLoadingError(err) {
		t.Errorf("Get: %v, want LOADING", err)
	}
	f.Say(func([]string) string { return labtest.HangUp })
	if err := c.Ping(ctx).Err(); err == nil {
		t.Error("Ping succeeded although the server hung up")
	}
}

func TestAvoidMidnight_WaitsOnlyAtTheEndOfADay(t *testing.T) {
	for _, c := range []struct {
		at   time.Duration
		zone *time.Location
		want string
	}{
		{23*time.Hour + 58*time.Minute, time.UTC, "00:00:01"},
		{22*time.Hour + 58*time.Minute, time.UTC, "22:58:00"},
		{22*time.Hour + 58*time.Minute, time.FixedZone("CET", 3600), "23:00:01"},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(c.at)
			labtest.AvoidMidnight(t, c.zone)
			if got := time.Now().UTC().Format(time.TimeOnly); got != c.want {
				t.Errorf("after %v of the day, a test for %v begins at %s, want %s", c.at, c.zone, got, c.want)
			}
		})
	}
}
