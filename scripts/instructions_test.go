package scripts_test

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
)

// BenchmarkDecide_Instructions counts what redis-server executes for a decision, which does not depend on what else the
// machine does. It fails if an ordinary bucket has become more expensive than its bound.
func BenchmarkDecide_Instructions(b *testing.B) {
	const buckets, rounds = 1024, 3
	rate := limit.NewTokenBucket(100*limit.Micro, limit.Rate{Micro: limit.Micro, Period: 3600 * limit.Micro})
	daily, sliding := limit.NewFixedWindow(100, 24*time.Hour), limit.NewSlidingWindow(100, time.Hour)
	running := []limit.Limit{{Algorithm: limit.Running, Capacity: 4, Period: 600 * limit.Micro}}
	client, instructions := startCounted(b)
	sha := client.ScriptLoad(b.Context(), scripts.Decide()).Val()
	for _, c := range []struct {
		name           string
		limits, slots  []limit.Limit
		cost           int64
		alone, inBatch int
	}{
		{"token bucket", []limit.Limit{rate}, nil, 1, 81_000, 46_000},
		{"fixed window", []limit.Limit{daily}, nil, 1, 78_000, 44_000},
		{"sliding window", []limit.Limit{sliding}, nil, 1, 89_000, 51_000},
		{"monthly window", []limit.Limit{limit.NewCalendarWindow(100, 1)}, nil, 1, 84_000, 50_000},
		{"rate and daily quota", []limit.Limit{rate, daily}, nil, 1, 101_000, 62_000},
		{"denied by rate and quota", []limit.Limit{rate, daily}, nil, 60, 81_000, 49_000},
		{"window and running", []limit.Limit{sliding}, running, 1, 155_000, 110_000},
	} {
		for _, size := range []struct{ batch, most int }{{1, c.alone}, {32, c.inBatch}} {
			b.Run(fmt.Sprintf("%s/batch=%d", c.name, size.batch), func(b *testing.B) {
				client.FlushAll(b.Context())
				for i := 0; i < (1+rounds)*buckets; i += size.batch {
					if i == buckets { // The first round creates the buckets.
						instructions()
					}
					var requests [][]limit.Charge
					for k := range size.batch {
						key := fmt.Sprintf("rl:v1:{%022d}:search:1", (i+k)%buckets*1_000_003)
						charges := []limit.Charge{limit.Bucket{Key: key, Limits: c.limits}.Spend(1, c.cost, limit.IfAdmitted)}
						if c.slots != nil {
							charges = append(charges, limit.Bucket{Key: key + ":running", Limits: c.slots}.Acquire(limit.MaxSlot-int64(i+k)))
						}
						requests = append(requests, charges)
					}
					if err := client.Do(b.Context(), decideArgs(sha, requests...)...).Err(); err != nil {
						b.Fatal(err)
					}
				}
				each := instructions() / (rounds * buckets)
				b.ReportMetric(float64(each), "instructions/decision")
				b.ReportMetric(0, "ns/op")
				if each > size.most*102/100 { // Runs differ by up to 2 %.
					b.Errorf("%d instructions for a decision, want %d at most", each, size.most)
				}
			})
		}
	}
}

// startCounted starts a server under callgrind. Instructions returns how many it has executed since the last call.
func startCounted(b *testing.B) (client *redis.Client, instructions func() int) {
	socket := b.TempDir() + "/s"
	server, err := lab.Start(lab.Command{Path: "valgrind", Args: []string{
		"--tool=callgrind", "--callgrind-out-file=" + socket + ".out", "--dump-before=echoCommand",
		"redis-server", "--port", "0", "--unixsocket", socket, "--save", "", "--hz", "1",
	}})
	if err != nil {
		b.Fatal(err)
	}
	client = redis.NewClient(&redis.Options{Network: "unix", Addr: socket, ReadTimeout: time.Minute, MaxRetries: -1})
	b.Cleanup(func() { _, _ = client.Close(), server.Kill() })
	if err := server.AwaitReady(b.Context(), func(context.Context) error { _, err := os.Stat(socket); return err }); err != nil {
		b.Fatal(err)
	}
	dumps := 0
	return client, func() int {
		client.Echo(b.Context(), "dump")
		dumps++
		dump, err := os.ReadFile(fmt.Sprint(socket, ".out.", dumps))
		total := regexp.MustCompile(`(?m)^totals: (\d+)`).FindSubmatch(dump)
		if total == nil {
			b.Fatal(err, server.Log())
		}
		n, _ := strconv.Atoi(string(total[1]))
		return n
	}
}
