package redisstore_test

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// onFakeClock runs a test in a synctest bubble, with a healthy server in memory. Time passes there only while every
// goroutine waits, so the order of two timers does not depend on the machine.
func onFakeClock(t *testing.T, test func(*testing.T, *memredis.Server)) {
	synctest.Test(t, func(t *testing.T) { test(t, memredis.New(t).NewServer(admitting)) })
}

// admitting answers as a master that admits every bucket of a command.
var admitting = labtest.Healthy(func(args []string) string {
	buckets, _ := strconv.Atoi(args[2])
	_, one, _ := strings.Cut(strings.TrimSuffix(labtest.Decided(1, 9, 1000), "\r\n"), "\r\n")
	return "$" + strconv.Itoa(buckets*len(one)) + "\r\n" + strings.Repeat(one, buckets) + "\r\n"
})

func inMemory(server *memredis.Server) redisstore.Standalone {
	return redisstore.Standalone{Address: server.Addr(), Access: redisconn.Access{Dialer: server.Network}}
}

// endsAfter makes one call, which must end with the cause after exactly d on the fake clock.
func (r *rig) endsAfter(d time.Duration, want failure.Cause) {
	r.t.Helper()
	start := time.Now()
	if got := r.ask(); got != want || time.Since(start) != d {
		r.t.Errorf("a call ended with %v after %v, want %v after %v: %+v", got, time.Since(start), want, d, r.Stats().LastError)
	}
}
