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

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
)

// Each of these limits has room for a cost of 60 once.
var (
	countedRate    = limit.NewTokenBucket(100*limit.Micro, limit.Rate{Micro: limit.Micro, Period: 3600 * limit.Micro})
	countedDaily   = limit.NewFixedWindow(100, 24*time.Hour)
	countedSliding = limit.NewSlidingWindow(100, time.Hour)
)

// BenchmarkDecide_Instructions counts what redis-server executes for a decision, which does not depend on what else the
// machine does. It fails if an ordinary bucket has become more expensive than its bound.
func BenchmarkDecide_Instructions(b *testing.B) {
	rate, daily, sliding := countedRate, countedDaily, countedSliding
	running := []limit.Limit{{Algorithm: limit.Running, Capacity: 4, Period: 600 * limit.Micro}}
	server := startCounted(b)
	for _, c := range []struct {
		name           string
		limits, slots  []limit.Limit
		cost           int64
		alone, inBatch int
	}{
		{"token bucket", []limit.Limit{rate}, nil, 1, 81_000, 46_000},
		{"fixed window", []limit.Limit{daily}, nil, 1, 71_000, 40_000},
		{"sliding window", []limit.Limit{sliding}, nil, 1, 88_000, 51_000},
		{"monthly window", []limit.Limit{limit.NewCalendarWindow(100, 1)}, nil, 1, 77_000, 46_000},
		{"rate and daily quota", []limit.Limit{rate, daily}, nil, 1, 101_000, 62_000},
		{"denied by rate and quota", []limit.Limit{rate, daily}, nil, 60, 81_000, 49_000},
		{"window and running", []limit.Limit{sliding}, running, 1, 149_000, 105_000},
	} {
		for _, size := range []struct{ batch, most int }{{1, c.alone}, {32, c.inBatch}} {
			b.Run(fmt.Sprintf("%s/batch=%d", c.name, size.batch), func(b *testing.B) {
				server.bound(b, 1024, size.batch, size.most, func(key string, n int) []limit.Charge {
					charges := []limit.Charge{limit.Bucket{Key: key, Limits: c.limits}.Spend(1, c.cost, limit.IfAdmitted)}
					if c.slots != nil {
						charges = append(charges, limit.Bucket{Key: key + ":running", Limits: c.slots}.Acquire(limit.MaxSlot-int64(n)))
					}
					return charges
				})
			})
		}
	}
}

// BenchmarkDecide_InstructionsOfSeveralBuckets does the same for requests to which several policies apply. Of the ten
// rules in the comparison with envoyproxy/ratelimit, seven apply to a request. Behind Envoy, a batch has 1 to 4 requests.
func BenchmarkDecide_InstructionsOfSeveralBuckets(b *testing.B) {
	server := startCounted(b)
	for _, c := range []struct {
		name           string
		limit          limit.Limit
		costs          []int64 // for each bucket
		alone, inBatch int
	}{
		{"3 fixed windows", countedDaily, []int64{1, 1, 1}, 154_000, 125_000},
		{"7 fixed windows", countedDaily, []int64{1, 1, 1, 1, 1, 1, 1}, 306_000, 277_000},
		{"7 token buckets", countedRate, []int64{1, 1, 1, 1, 1, 1, 1}, 355_000, 322_000},
		{"7 sliding windows", countedSliding, []int64{1, 1, 1, 1, 1, 1, 1}, 388_000, 355_000},
		{"denied by 1 of 7 fixed windows", countedDaily, []int64{1, 1, 1, 60, 1, 1, 1}, 290_000, 260_000},
	} {
		for _, size := range []struct{ batch, most int }{{1, c.alone}, {4, c.inBatch}} {
			b.Run(fmt.Sprintf("%s/batch=%d", c.name, size.batch), func(b *testing.B) {
				server.bound(b, 256, size.batch, size.most, func(key string, _ int) (charges []limit.Charge) {
					for i, cost := range c.costs {
						bucket := limit.Bucket{Key: fmt.Sprint(key, i), Limits: []limit.Limit{c.limit}}
						charges = append(charges, bucket.Spend(1, cost, limit.IfAdmitted))
					}
					return charges
				})
			})
		}
	}
}

// countedServer is a Redis under callgrind that has loaded the script.
type countedServer struct {
	client       *redis.Client
	instructions func() int // returns how many it has executed since the last call
}

// bound sends a few requests for each of so many tenants, and fails if a decision takes more than most instructions.
// Request returns the charges of request n, for the tenant with that key.
func (s countedServer) bound(b *testing.B, tenants, batch, most int, request func(key string, n int) []limit.Charge) {
	const rounds = 3
	sha := scripts.SHA()
	s.client.FlushAll(b.Context())
	for first := 0; first < (1+rounds)*tenants; first += batch {
		if first == tenants { // The first round creates the buckets.
			s.instructions()
		}
		var requests [][]limit.Charge
		for n := first; n < first+batch; n++ {
			requests = append(requests, request(fmt.Sprintf("rl:v1:{%022d}:search:1", n%tenants*1_000_003), n))
		}
		if err := s.client.Do(b.Context(), decideArgs(sha, requests...)...).Err(); err != nil {
			b.Fatal(err)
		}
	}
	each := s.instructions() / (rounds * tenants)
	b.ReportMetric(float64(each), "instructions/decision")
	b.ReportMetric(0, "ns/op")
	if each > most*102/100 { // Runs differ by up to 2 %.
		b.Errorf("%d instructions for a decision, want %d at most", each, most)
	}
}

// startCounted starts a server. Its timer and its slow log are not counted, because they do more on a busy machine.
func startCounted(b *testing.B) countedServer {
	socket := b.TempDir() + "/s"
	server, err := lab.Start(lab.Command{Path: "valgrind", Args: []string{
		"--tool=callgrind", "--callgrind-out-file=" + socket + ".out", "--dump-before=echoCommand",
		"--toggle-collect=serverCron", "--collect-atstart=yes",
		"redis-server", "--port", "0", "--unixsocket", socket, "--save", "", "--hz", "1",
		"--slowlog-log-slower-than", "-1", "--activerehashing", "no",
	}})
	if err != nil {
		b.Fatal(err)
	}
	client := redis.NewClient(&redis.Options{Network: "unix", Addr: socket, ReadTimeout: time.Minute, MaxRetries: -1})
	b.Cleanup(func() { _, _ = client.Close(), server.Kill() })
	if err := server.AwaitReady(b.Context(), func(context.Context) error { _, err := os.Stat(socket); return err }); err != nil {
		b.Fatal(err)
	}
	if err := client.ScriptLoad(b.Context(), scripts.Decide()).Err(); err != nil {
		b.Fatal(err)
	}
	dumps := 0
	return countedServer{client, func() int {
		client.Echo(b.Context(), "dump")
		dumps++
		dump, err := os.ReadFile(fmt.Sprint(socket, ".out.", dumps))
		total := regexp.MustCompile(`(?m)^totals: (\d+)`).FindSubmatch(dump)
		if total == nil {
			b.Fatal(err, server.Log())
		}
		n, _ := strconv.Atoi(string(total[1]))
		return n
	}}
}
