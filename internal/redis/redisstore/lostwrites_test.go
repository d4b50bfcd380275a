package redisstore_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestStore_TellsWhenTheServerMayHaveLostWrites(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	var told atomic.Int64
	cfg := quick()
	cfg.Connections, cfg.MayHaveLostWrites = 1, func() { told.Add(1) }
	cfg.Timing.CheckInterval = time.Hour
	r := run(t, at(t, server.URL()), cfg)
	await := func(what string, times int64) {
		t.Helper()
		labtest.Eventually(t, what, func() bool { return told.Load() == times })
	}
	r.heals()
	await("the first connection is told, and no round trip", 1)
	do(t, server.Client(), "script", "flush")
	r.heals()
	await("the missing script is told", 2)
	server.Kill()
	r.ask()
	await("the end of the connection is told", 3)
	server.Restart()
	await("the next connection is told", 4)
}
