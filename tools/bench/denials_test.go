package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/tools/pages"
)

// This file measures a flood of denied requests. PEER and RELEASE in the environment add services, as for the program.
// With PEER, the benchmarks write their tables into docs/internals/benchmarks.md, which states the method.

// floodInterval makes 1,000 requests per second.
const floodInterval = time.Millisecond

var (
	cachingPeer = kind{
		name: "peer", peer: true, env: []string{"LOCAL_CACHE_SIZE_IN_BYTES=10000000", "REDIS_POOL_SIZE=2"},
	}
	stoppingPeer = kind{
		name: "peer with `STOP_…`", peer: true,
		env: append([]string{"STOP_CACHE_KEY_INCREMENT_WHEN_OVERLIMIT=true"}, cachingPeer.env...),
	}
)

// clientLimits returns n fixed windows for each value of the query parameter "client". The first allows one request a
// day, and the others always have room.
func clientLimits(n int) extraLimits {
	var l extraLimits
	var keys []string
	for i := range n {
		limit, window, unit := 1_000_000, "1min", "minute"
		if i == 0 {
			limit, window, unit = 1, "1d", "day"
		}
		key := fmt.Sprint("client.", i)
		keys = append(keys, key)
		l.policies += clientPolicy(key, fmt.Sprintf("fixed_window: {limit: %d, window: %s}", limit, window))
		l.peerConfig += fmt.Sprintf("  - {key: %s, rate_limit: {unit: %s, requests_per_unit: %d}}\n", key, unit, limit)
	}
	l.filters = func(timeout string) string { return handWrittenFilter(timeout, true, queryLimits(keys...)) }
	return l
}

func clientPolicy(name, fields string) string {
	const format = "  - {endpoint_id: %s, match: {path: /api}, per: {client: {query: client}}, fail_mode: fail_closed, %s}\n"
	return fmt.Sprintf(format, name, fields)
}

// loginLimits returns the policies of the login guide. The peer cannot count failures, so it counts all attempts.
func loginLimits(b *testing.B) extraLimits {
	_, guide, _ := strings.Cut(kit.Read(b, filepath.Join(kit.Root(b), "docs", "guides", "login.yaml")), "policies:\n")
	return extraLimits{
		policies: guide,
		peerConfig: "  - {key: remote_address, rate_limit: {unit: day, requests_per_unit: 5}}\n" +
			"  - {key: account, rate_limit: {unit: hour, requests_per_unit: 100}}\n",
		filters: func(timeout string) string {
			return handWrittenFilter(timeout, true, []string{
				"{actions: [{remote_address: {}}]}",
				"{actions: [{request_headers: {descriptor_key: account, header_name: x-account}}]}",
			})
		},
	}
}

// traffic is a row of the table of instructions.
type traffic struct {
	name    string
	limits  extraLimits
	path    string // "/api" unless it is set
	clients int    // They take turns, and all are over the limit. With 0, each request is of a new client, and allowed.
	dropIn  bool
	cached  bool // A request may cost at most a tenth of what the peer needs with three policies.
}

// BenchmarkDenials_Instructions counts what redis-server executes for a request through Envoy. It fails if a cached
// denial costs more than its bound, or an allowed request more than with the earlier release.
func BenchmarkDenials_Instructions(b *testing.B) {
	one, three := clientLimits(1), clientLimits(3)
	blocking := extraLimits{policies: clientPolicy("block", "token_bucket: {rate: 2/s, burst: 1}, block_for: 1h")}
	banning := extraLimits{policies: one.policies + clientPolicy("ban",
		"before_auth: true, cost: {response_status: [429]}, sliding_window: {limit: 3, window: 10min}, block_for: 1h")}
	charging := extraLimits{policies: clientLimits(2).policies +
		clientPolicy("always", "fixed_window: {limit: 1000000, window: 1min}, charge: always")}
	reference := traffic{name: "denied, 3 policies", limits: three, clients: 1, cached: true}
	all := []traffic{
		{name: "denied, 1 policy", limits: one, clients: 1, cached: true},
		reference,
		{name: "denied, 10 policies", limits: clientLimits(10), clients: 1, cached: true},
		{name: "denied, login guide", limits: loginLimits(b), path: "/login", clients: 1, cached: true},
		{name: "denied, `block_for`", limits: blocking, clients: 1, cached: true},
		{name: "denied, banned", limits: banning, clients: 1, cached: true},
		{name: "denied, 3 policies, one with `charge: always`", limits: charging, clients: 1},
		{name: "denied, 3 rules in drop-in mode", limits: three, clients: 1, dropIn: true},
		{name: "denied, many clients, 1 policy", limits: one, clients: 200},
		{name: "denied, many clients, 3 policies", limits: three, clients: 200},
		{name: "allowed, 1 policy", limits: one},
		{name: "allowed, 3 policies", limits: three},
	}
	run, kinds := newDenialsBench(b)
	run.countRedis(b)
	var r rows
	for _, t := range all {
		for _, k := range kinds {
			if k.peer && (t.dropIn || t.limits.filters == nil) {
				continue
			}
			b.Run(t.name+"/"+k.name, func(b *testing.B) {
				for b.Loop() {
					each, rate := run.instructions(b, k, t)
					r.row(t.name).add(k.name, each)
					if t.cached && k.name == ours.name {
						r.row(t.name).add(perSecond, rate)
					}
				}
				b.ReportMetric(median(r.row(t.name)[k.name]), "instructions/request")
				b.ReportMetric(0, "ns/op")
			})
		}
	}
	var columns []string
	for _, k := range kinds {
		columns = append(columns, k.name)
	}
	for _, t := range all {
		var bound float64
		if t.cached {
			bound = median(r.by[reference.name][cachingPeer.name]) / 10
		} else if t.clients == 0 {
			bound = 1.02 * median(r.by[t.name][earlier.name]) // Runs differ by up to 2 %.
		}
		if got := median(r.by[t.name][ours.name]); bound > 0 && got > bound {
			b.Errorf("%s: %.0f instructions for a request, want at most %.0f", t.name, got, bound)
		}
	}
	if len(r.names) == len(all) { // -bench may have selected a part.
		run.publish(b, "denials-instructions", r.table(append(columns, perSecond)...))
	}
}

// newDenialsBench also returns the services that there are binaries of.
func newDenialsBench(b *testing.B) (*bench, []kind) {
	run := &bench{
		root: kit.Root(b), dir: b.TempDir(), binary: kit.Binary(b), peer: os.Getenv("PEER"), release: os.Getenv("RELEASE"),
	}
	kinds := []kind{ours}
	if run.release != "" {
		kinds = append(kinds, earlier)
	}
	return run, run.withPeer(stoppingPeer, run.withPeer(cachingPeer, kinds...)...)
}

// publish prints a table, and puts it into the page if it has the peer.
func (run *bench) publish(b *testing.B, block, table string) {
	proc, err := procfs.NewDefaultFS()
	kit.Check(b, err)
	load, err := proc.LoadAvg()
	kit.Check(b, err)
	text := fmt.Sprintf("%s\n*%s; load average %.1f; %s.*\n", table, machine(), load.Load1, time.Now().Format(time.DateOnly))
	fmt.Println(text)
	if run.peer != "" {
		kit.Check(b, replaceBlock(filepath.Join(run.root, "docs", "internals", "benchmarks.md"), block, text))
	}
}

// countRedis makes every Redis run under callgrind, which writes its count to a new file at each ECHO. The timer and
// the slow log are not counted, because they do more on a busy machine.
func (run *bench) countRedis(b *testing.B) {
	const script = `#!/bin/sh
exec valgrind --tool=callgrind --callgrind-out-file="$0.%p" --dump-before=echoCommand \
	--toggle-collect=serverCron --collect-atstart=yes \
	redis-server "$@" --hz 1 --slowlog-log-slower-than -1 --activerehashing no
`
	run.redis = filepath.Join(run.dir, "counted-redis")
	kit.Check(b, os.WriteFile(run.redis, []byte(script), 0o700))
}

// instructions returns those of Redis for one request, and the requests per second. These are sent one at a time,
// because they would otherwise queue for the slow Redis and share script calls.
func (run *bench) instructions(b *testing.B, k kind, t traffic) (each, rate float64) {
	const duration, warmUp = 3 * time.Second, 20
	ctx := b.Context()
	if t.dropIn {
		k.dropIn, k.env = true, cachingPeer.env
	}
	k.extra, k.env = t.limits, slices.Concat(k.env, []string{"RATELIMIT_BUDGET=2s", "REDIS_TIMEOUT=2s"})
	interval, want := floodInterval, http.StatusTooManyRequests
	if t.clients == 0 {
		want = http.StatusOK
	} else if t.clients > 1 {
		interval = 2 * time.Second / time.Duration(t.clients) // Each comes back after its cached denial has expired.
	}
	kit.Check(b, run.withSubject(ctx, k, func(s *subject) error {
		kit.Check(b, run.startEnvoy(ctx, s, "5s"))
		c, sent := newEdgeClient(s.edge), 0
		defer c.CloseIdleConnections()
		send := func() int {
			sent++
			client := sent
			if t.clients > 0 {
				client %= t.clients
			}
			path := fmt.Sprint(cmp.Or(t.path, "/api"), "?client=c", client)
			return c.status(ctx, http.MethodPost, path, http.Header{"X-Account": {fmt.Sprint("user", sent)}})
		}
		for range warmUp + 2*t.clients {
			send()
		}
		redis := s.redis.Data()
		kit.Check(b, redis.Observer().Echo(ctx, "start").Err())
		requests := pace(interval, duration, func() {
			if got := send(); got != want {
				b.Fatalf("request %d has the status %d, want %d", sent, got, want)
			}
		})
		kit.Check(b, redis.Observer().Echo(ctx, "end").Err())
		dump := kit.Read(b, fmt.Sprintf("%s.%d.2", run.redis, redis.PID()))
		total, err := strconv.Atoi(regexp.MustCompile(`(?m)^totals: (\d+)`).FindStringSubmatch(dump)[1])
		each, rate = float64(total)/float64(requests), float64(requests)/duration.Seconds()
		return err
	}))
	b.ReportMetric(rate, perSecond)
	return each, rate
}

// pace calls send once for each interval, and catches up after a slow call. It returns the number of calls.
func pace(interval, duration time.Duration, send func()) (calls int) {
	for began := time.Now(); time.Since(began) < duration; calls++ {
		send()
		time.Sleep(time.Until(began.Add(time.Duration(calls+1) * interval)))
	}
	return calls
}

// BenchmarkDenials_Bystander measures the requests of other clients while one floods three policies.
func BenchmarkDenials_Bystander(b *testing.B) {
	const turns, duration = 8, 2 * time.Second
	ctx := b.Context()
	run, kinds := newDenialsBench(b)
	for i := range kinds {
		kinds[i].extra = clientLimits(3)
	}
	for b.Loop() {
		seen := map[string]*bystanders{}
		prepare := func(s *subject) error {
			seen[s.name] = new(bystanders)
			kit.Check(b, run.startEnvoy(ctx, s, "0.25s"))
			c := newEdgeClient(s.edge)
			defer c.CloseIdleConnections()
			return c.await(ctx, hostilePath, http.StatusTooManyRequests)
		}
		kit.Check(b, run.inTurns(ctx, kinds, turns, prepare, func(s *subject) error {
			seen[s.name].measure(ctx, s.edge, duration)
			return errors.Join(s.server.Exited(), s.envoy.Exited())
		}))
		t := pages.NewTable("", p50, p99, "lost", "denials/s")
		for _, k := range kinds {
			got := seen[k.name]
			sorted := slices.Sorted(slices.Values(got.latencies))
			t.Row(k.name, digits(median(sorted)), digits(sorted[len(sorted)*99/100]),
				fmt.Sprintf("%d of %d", got.lost, len(sorted)), digits(float64(got.denials.Load())/(turns*duration).Seconds()))
		}
		run.publish(b, "denials-bystander", t.String())
	}
}

const hostilePath = "/api?client=hostile"

// bystanders has what happened at one service in all turns.
type bystanders struct {
	denials atomic.Int64 // of the flood

	mu        sync.Mutex
	latencies []float64 // in ms
	lost      int
}

// measure adds a turn. No request waits for an earlier one, so a slow service gets the same load.
func (o *bystanders) measure(ctx context.Context, edge string, duration time.Duration) {
	hostile, other := newEdgeClient(edge), newEdgeClient(edge)
	defer hostile.CloseIdleConnections()
	defer other.CloseIdleConnections()
	flood := func() {
		if hostile.gets(ctx, hostilePath, http.StatusTooManyRequests) {
			o.denials.Add(1)
		}
	}
	visit := func() {
		began := time.Now()
		allowed := other.gets(ctx, fmt.Sprint("/api?client=c", rand.Int()), http.StatusOK)
		took := time.Since(began)
		o.mu.Lock()
		defer o.mu.Unlock()
		o.latencies = append(o.latencies, 1e3*took.Seconds())
		if !allowed {
			o.lost++
		}
	}
	var wg sync.WaitGroup
	wg.Go(func() { pace(floodInterval, duration, func() { wg.Go(flood) }) })
	pace(10*floodInterval, duration, func() { wg.Go(visit) })
	wg.Wait()
}
