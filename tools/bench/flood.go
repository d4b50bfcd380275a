package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/tools/pages"
)

// This file measures bursts, and a client beside a flood. docs/internals/benchmarks.md states the method.

// floodSections is what `-only flood` stands for.
const floodSections = "bursts,overload,bystander"

// floodPolicies continues policies. Each policy with match counts by the query parameter that is named like its path.
const floodPolicies = `  - endpoint_id: once
    descriptor: [{key: endpoint_id, value: once}, {key: tenant}]
    token_bucket: {rate: 1/d, burst: 1}
    fail_mode: fail_open
  - endpoint_id: open
    match: {path_prefix: /open}
    per: {user: {query: open}}
    token_bucket: {rate: 1/d, burst: 1}
    fail_mode: fail_open
  - endpoint_id: closed
    match: {path_prefix: /closed}
    per: {user: {query: closed}}
    fixed_window: {limit: 100000, window: 1h}
    fail_mode: fail_closed
  - endpoint_id: tight
    match: {path_prefix: /tight}
    per: {user: {query: tight}}
    fixed_window: {limit: 100, window: 1min}
    fail_mode: fail_closed
  - endpoint_id: six.a
` + threeLimits + `  - endpoint_id: six.b
` + threeLimits

const threeLimits = `    match: {path_prefix: /six}
    per: {user: {query: six}}
    limits:
      - sliding_window: {limit: 5000, window: 1min}
      - sliding_window: {limit: 50000, window: 1h}
      - fixed_window: {limit: 500000, window: 1d}
    fail_mode: fail_closed
`

// peerFloodConfig continues peerConfig with the corresponding limits.
const peerFloodConfig = `  - key: endpoint_id
    value: once
    descriptors: [{key: tenant, rate_limit: {unit: day, requests_per_unit: 1}}]
  - {key: open, rate_limit: {unit: day, requests_per_unit: 1}}
  - {key: closed, rate_limit: {unit: hour, requests_per_unit: 100000}}
  - {key: tight, rate_limit: {unit: minute, requests_per_unit: 100}}
  - {key: six.1, rate_limit: {unit: minute, requests_per_unit: 5000}}
  - {key: six.2, rate_limit: {unit: hour, requests_per_unit: 50000}}
  - {key: six.3, rate_limit: {unit: day, requests_per_unit: 500000}}
  - {key: six.4, rate_limit: {unit: minute, requests_per_unit: 5000}}
  - {key: six.5, rate_limit: {unit: hour, requests_per_unit: 50000}}
  - {key: six.6, rate_limit: {unit: day, requests_per_unit: 500000}}
`

// floodFilters returns Envoy's filters for peerFloodConfig.
func floodFilters(timeout string) string {
	closed := queryLimits("closed", "tight", "six.1", "six.2", "six.3", "six.4", "six.5", "six.6")
	return handWrittenFilter(timeout, false, queryLimits("open")) + handWrittenFilter(timeout, true, closed)
}

// queryLimits returns a descriptor for each key. Envoy leaves out those whose query parameter is missing.
func queryLimits(keys ...string) []string {
	var limits []string
	for _, key := range keys {
		parameter, _, _ := strings.Cut(key, ".")
		limits = append(limits,
			fmt.Sprintf("{actions: [{query_parameters: {descriptor_key: %s, query_parameter_name: %s}}]}", key, parameter))
	}
	return limits
}

// floodKinds returns the services that there are binaries of, or the one that -subject names.
func (b *bench) floodKinds() []kind {
	var kinds []kind
	add := func(subject string, k kind, present bool) {
		if present && (b.subject == "" || b.subject == subject) {
			k.extra, k.env = extraLimits{floodPolicies, peerFloodConfig, floodFilters}, []string{"GOMEMLIMIT=230MiB"}
			kinds = append(kinds, k)
		}
	}
	add("this", ours, true)
	add("release", earlier, b.release != "")
	add("peer", plainPeer, b.peer != "")
	return kinds
}

// withSubject runs a new service while it calls measure, so that no flood affects the next.
func (b *bench) withSubject(ctx context.Context, k kind, measure func(*subject) error) error {
	s, err := b.start(ctx, k)
	if err != nil {
		return err
	}
	if err = errors.Join(measure(s), s.server.Exited(), s.stop()); err != nil {
		return fmt.Errorf("%s: %w", k.name, err)
	}
	return nil
}

// withEdge runs a new service behind an Envoy while it calls measure with the address of that.
func (b *bench) withEdge(ctx context.Context, k kind, timeout string, measure func(edge string) error) error {
	return b.withSubject(ctx, k, func(s *subject) error {
		if err := b.startEnvoy(ctx, s, timeout); err != nil {
			return err
		}
		return errors.Join(measure(s.edge), s.envoy.Exited(), ctx.Err())
	})
}

// edgeClient is one HTTP/2 connection to Envoy.
type edgeClient struct {
	*http.Transport
	edge string
}

// newEdgeClient connects with the first request. The caller must call CloseIdleConnections.
func newEdgeClient(edge string) edgeClient {
	c := edgeClient{&http.Transport{Protocols: new(http.Protocols)}, edge}
	c.Protocols.SetUnencryptedHTTP2(true)
	return c
}

// dialEdge returns once a request has been allowed. The caller must call CloseIdleConnections.
func dialEdge(ctx context.Context, edge string) (edgeClient, error) {
	c := newEdgeClient(edge)
	return c, c.await(ctx, "/closed?closed=first", http.StatusOK)
}

// gets reports whether a request is answered with this status.
func (c edgeClient) gets(ctx context.Context, path string, status int) bool {
	return c.status(ctx, http.MethodGet, path, nil) == status
}

// status returns that of a request, or 0 if it gets no answer.
func (c edgeClient) status(ctx context.Context, method, path string, header http.Header) int {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+c.edge+path, http.NoBody)
	if err != nil {
		return 0
	}
	maps.Copy(req.Header, header)
	resp, err := c.RoundTrip(req)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

// await repeats a request until it is answered with this status.
func (c edgeClient) await(ctx context.Context, path string, status int) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for !c.gets(ctx, path, status) {
		if ctx.Err() != nil {
			return fmt.Errorf("wait for status %d from %s: %w", status, path, ctx.Err())
		}
	}
	return nil
}

const (
	burstCalls       = 5000
	burstConnections = 50
	usedUpKeys       = 1000
)

// bursts counts the calls of a burst that get the wrong answer.
func (b *bench) bursts(ctx context.Context) (string, error) {
	const calls, escapes, lost = "calls of each kind", "escapes", "lost"
	r := &rows{}
	add := func(name string, sent int, wrong burstErrors) {
		r.row(name).add(calls, float64(sent))
		r.row(name).add(escapes, float64(wrong.escapes))
		r.row(name).add(lost, float64(wrong.lost))
	}
	for _, k := range b.floodKinds() {
		var direct, proxied burstErrors
		for range b.rounds {
			if err := b.withSubject(ctx, k, func(s *subject) error {
				measure := func() error { return b.burstDirectly(ctx, s, &direct) }
				return onOwnCore(s.redis.Data().PID(), s.server.PID(), measure)
			}); err != nil {
				return "", err
			}
		}
		add(k.name+": gRPC", b.rounds*burstCalls, direct)
		err := b.withEdge(ctx, k, "60s", func(edge string) error { return b.burstThroughEnvoy(ctx, edge, &proxied) })
		if err != nil {
			return "", err
		}
		add(k.name+": through Envoy", burstCalls, proxied)
	}
	return r.table(calls, escapes, lost), nil
}

// burstErrors counts the calls that passed a used-up limit, and those that did not pass although they were below one.
type burstErrors struct{ escapes, lost int64 }

// pause lets the bucket cache forget the used-up keys, which takes a second. A burst would not reach Redis otherwise.
func (b *bench) pause() { time.Sleep(b.duration / 2) }

func (b *bench) burstDirectly(ctx context.Context, s *subject, wrong *burstErrors) error {
	if err := useUp(ctx, s); err != nil {
		return err
	}
	b.pause()
	cfg := load.Config{
		Target: s.addr, Domain: "bench", Drain: time.Minute,
		Requests: burstCalls, Connections: burstConnections, Streams: burstCalls / burstConnections,
		Descriptors: descriptor("once", "t"+load.KeyPlaceholder), Keys: usedUpKeys,
	}
	usedUp, err := load.Run(ctx, cfg)
	if err != nil {
		return err
	}
	cfg.Descriptors, cfg.Keys = oneLimit.descriptors(s.kind), manyKeys
	below, err := load.Run(ctx, cfg)
	wrong.escapes += burstCalls - usedUp.All.OverLimit // An error passes a fail-open Envoy.
	wrong.lost += burstCalls - below.All.Admitted
	return err
}

// useUp takes the only token of each key of the policy once.
func useUp(ctx context.Context, s *subject) error {
	const keysPerCall = 20
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for first := 0; first < usedUpKeys; first += keysPerCall {
		cfg := load.Config{Target: s.addr, Domain: "bench", Connections: 1, Streams: 1, Requests: 1}
		for i := range keysPerCall {
			cfg.Descriptors = append(cfg.Descriptors, descriptor("once", fmt.Sprint("t", first+i))...)
		}
		if err := lab.Await(ctx, "Redis to count a call", func(ctx context.Context) error {
			report, err := load.Run(ctx, cfg)
			if err == nil && report.All.Admitted+report.All.OverLimit == report.All.Degraded {
				err = fmt.Errorf("it answers %+v", report.All.Answers)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) burstThroughEnvoy(ctx context.Context, edge string, wrong *burstErrors) error {
	const usedUp, below = "/open?open=u%d", "/closed?closed=u%d"
	var clients []edgeClient
	for range burstConnections {
		c, err := dialEdge(ctx, edge)
		if err != nil {
			return err
		}
		defer c.CloseIdleConnections()
		clients = append(clients, c)
	}
	for key := range usedUpKeys {
		if err := clients[0].await(ctx, fmt.Sprintf(usedUp, key), http.StatusTooManyRequests); err != nil {
			return err
		}
	}
	countOthers := func(path string, status int) int64 {
		b.pause()
		var others atomic.Int64
		var wg sync.WaitGroup
		for i := range burstCalls {
			wg.Go(func() {
				if !clients[i%len(clients)].gets(ctx, fmt.Sprintf(path, i%usedUpKeys), status) {
					others.Add(1)
				}
			})
		}
		wg.Wait()
		return others.Load()
	}
	wrong.escapes = countOthers(usedUp, http.StatusTooManyRequests)
	wrong.lost = countOthers(below, http.StatusOK)
	return nil
}

// flood is what a hostile client sends.
type flood struct {
	name     string
	parallel int
	path     func(n int64) string // of the nth request
}

var floods = []flood{
	{"odd paths", 200, func(int64) string {
		return "/tight" + strings.Repeat("/a/%2e%2e/b;x=1//c%2fd/../e%5cf/%252e%252e/g", 27) + "?tight=hostile"
	}},
	{"repeated key", 64, func(n int64) string {
		var values []string
		for i := range 16 {
			values = append(values, fmt.Sprintf("six=u%d-%d", n, i))
		}
		return "/six?" + strings.Join(values, "&")
	}},
	{"hot key", 500, func(int64) string { return "/tight?tight=hostile" }},
	{"rotating keys", 500, func(n int64) string { return fmt.Sprint("/tight?tight=u", n) }},
}

// bystander counts the requests that a client below its limit loses beside each flood. There is one long flood in place
// of rounds, because the harm may take seconds to build up.
func (b *bench) bystander(ctx context.Context) (string, error) {
	columns := []string{""}
	for _, k := range b.floodKinds() {
		columns = append(columns, k.name)
	}
	t := pages.NewTable(columns...)
	for _, f := range floods {
		cells := []string{f.name}
		for _, k := range b.floodKinds() {
			if err := b.withEdge(ctx, k, "0.25s", func(edge string) error {
				cell, err := f.measure(ctx, edge, time.Duration(b.rounds)*b.duration/2)
				cells = append(cells, cell)
				return err
			}); err != nil {
				return "", err
			}
		}
		t.Row(cells...)
	}
	return t.String(), nil
}

// measure returns a cell with the lost requests of the other client, and the rate of the flood.
func (f flood) measure(ctx context.Context, edge string, duration time.Duration) (string, error) {
	const interval = 10 * time.Millisecond
	hostile, errHostile := dialEdge(ctx, edge)
	defer hostile.CloseIdleConnections()
	other, errOther := dialEdge(ctx, edge)
	defer other.CloseIdleConnections()
	if err := errors.Join(errHostile, errOther); err != nil {
		return "", err
	}
	var flooded, lost atomic.Int64
	var wg sync.WaitGroup
	began := time.Now()
	for range f.parallel {
		wg.Go(func() {
			for ctx.Err() == nil && time.Since(began) < duration {
				hostile.gets(ctx, f.path(flooded.Add(1)), http.StatusOK)
			}
		})
	}
	requests := int(duration / interval)
	for i := 0; i < requests && ctx.Err() == nil; i++ {
		time.Sleep(time.Until(began.Add(time.Duration(i) * interval)))
		wg.Go(func() {
			// The keys differ, because prefetched tokens would spare a hot key the way to Redis.
			if !other.gets(ctx, fmt.Sprint("/closed?closed=u", i), http.StatusOK) {
				lost.Add(1)
			}
		})
	}
	wg.Wait()
	rate := float64(flooded.Load()) / time.Since(began).Seconds()
	return fmt.Sprintf("%d of %d (%.0f/s)", lost.Load(), requests, rate), nil
}
