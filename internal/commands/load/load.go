// Package load puts a rate limit service under load: it sends ShouldRateLimit requests to any service that speaks
// envoy.service.ratelimit.v3, in a closed loop (each worker sends when it has its answer) or an open one (requests
// arrive at a fixed rate, however slow the answers are). It can break something during the run, and reports the
// answers.
//
// In an open loop the latency of a request counts from the moment it was due, not from the moment it could be sent,
// so a service that stalls is charged with every request that the stall delayed (no coordinated omission).
//
// Several runs may go on at the same time.
package load

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"strings"
	"time"
)

// Run sends the load that cfg describes and returns once the last answer is in or has been given up. It returns
// *FlagError values, joined, if cfg is invalid, and an error if the target cannot be reached at the start.
//
// With any later error (ctx was cancelled, the fault could not be caused, a process disappeared) the report is
// still valid and covers what was sent until then.
func Run(ctx context.Context, cfg Config) (Report, error) {
	cfg = cfg.withDefaults()
	if err := cfg.Validate(); err != nil {
		return Report{}, err
	}
	messages, err := newMessages(cfg)
	if err != nil {
		return Report{}, err
	}
	target, err := connect(ctx, cfg)
	if err != nil {
		return Report{}, err
	}
	meter, err := newMeter(cfg.PIDs)
	if err != nil {
		return Report{}, errors.Join(err, target.close())
	}
	r := newRunner(cfg, target, messages, meter)
	err = r.run(ctx)
	if ctx.Err() != nil {
		err = errors.Join(fmt.Errorf("load: stopped early: %w", context.Cause(ctx)), err)
	}
	return r.report(), errors.Join(err, target.close())
}

// Bounds of a Config.
const (
	maxKeys    = 100_000_000
	maxWorkers = 100_000
	maxBacklog = 1_000_000
	maxRate    = 10_000_000
)

// Defaults that depend on other fields.
const (
	streamsClosed = 16
	streamsOpen   = 64
	// backlogTime is how many seconds of arrivals may wait for a free stream.
	backlogTime = 10
)

// Config says what to send, how fast and for how long. Zero fields mean their defaults.
type Config struct {
	// Target is the address of the service: host:port, or unix:PATH. No default.
	Target string
	// TLS is how to talk to it; nil for plain text.
	TLS *tls.Config
	// Dial opens a connection to Target. Default: a TCP or unix socket.
	Dial func(ctx context.Context, target string) (net.Conn, error)
	// Connections is the number of connections. Default 4.
	Connections int
	// Streams is the most requests in flight on each connection. Default 16, in an open loop 64.
	Streams int

	// Domain of every request. No default.
	Domain string
	// Descriptors of every request. No default.
	Descriptors [][]Entry
	// Hits is the hits_addend of every request; by default none is sent, which counts as 1.
	Hits uint32
	// Keys is the number of different keys that KeyPlaceholder is replaced with. Default 1.
	Keys int
	// Dist says how the keys are drawn. Default Uniform.
	Dist Dist
	// Seed makes the keys that each worker draws repeatable. Default: a new one, see the report.
	Seed uint64

	// Rate is the number of requests that arrive each second, evenly spaced. Default 0: a closed loop.
	Rate float64
	// Backlog is the number of due requests that may wait for a free stream. One that finds it full is not sent at
	// all and counted as not offered. Default: as many as arrive in 10 s. Only for an open loop.
	Backlog int
	// Ramp is the time in which the load rises linearly from nothing: the rate of an open loop, the number of workers
	// of a closed one. It begins with the warm-up. Default 0.
	Ramp time.Duration
	// Warmup is the time at the start whose requests are sent but not reported. Default 0.
	Warmup time.Duration
	// Duration is the time in which requests are sent, after the warm-up. Default: unlimited.
	Duration time.Duration
	// Requests is the number of requests to send, after the warm-up. Default: unlimited. What is reached first, Duration
	// or Requests, ends the run; one of them is needed.
	Requests int64
	// Timeout is the gRPC deadline of each request, from when it is sent. Default: none.
	Timeout time.Duration
	// Drain is how long the last answers are waited for. Default 5 s.
	Drain time.Duration

	// PIDs are processes of this machine whose CPU time is reported. Needs /proc.
	PIDs []int
	// Limit is what the service should enforce on every key, to report what it admitted beyond. Default: no report.
	Limit *Limit
	// Fault is what to break in the middle of the run. Default: nothing.
	Fault *Fault
	// Stop ends the run when it is closed, as if its duration had passed: what was sent is still waited for. Default:
	// nothing stops it early but ctx, which gives up what was sent.
	Stop <-chan struct{}
	// OnAnswer is called with every request that ended, the warm-up's too, from many goroutines at once. It must not
	// block, since the load waits for it. Default: nothing is called.
	OnAnswer func(Observation)
	// OnProgress is called twice a second from the goroutine of Run. It must not block. Default: nothing is called.
	OnProgress func(Progress)
}

func (c Config) withDefaults() Config {
	streams := streamsClosed
	if c.Rate > 0 {
		streams = streamsOpen
		c.Backlog = cmp.Or(c.Backlog, max(1, int(min(c.Rate*backlogTime, maxBacklog))))
	}
	c.Connections = cmp.Or(c.Connections, 4)
	c.Streams = cmp.Or(c.Streams, streams)
	c.Keys = cmp.Or(c.Keys, 1)
	c.Dist = cmp.Or(c.Dist, Uniform)
	c.Seed = cmp.Or(c.Seed, rand.Uint64())
	c.Drain = cmp.Or(c.Drain, 5*time.Second)
	if c.Dial == nil {
		c.Dial = dialSocket
	}
	return c
}

// Validate reports everything that makes no sense, as *FlagError values. It is about a Config with its defaults in
// place; Run calls it.
func (c Config) Validate() error {
	return errors.Join(
		check(c.Target != "", "--target", "is missing: the service's host:port, or unix:PATH"),
		within("--connections", c.Connections, 1, maxWorkers),
		within("--streams", c.Streams, 1, maxWorkers),
		check(c.Connections <= 0 || c.Streams <= maxWorkers/c.Connections, "--streams",
			fmt.Sprintf("connections times streams must be at most %d", maxWorkers)),
		c.validateContent(),
		c.validatePace(),
		c.validateFault(),
		c.validateLimit(),
	)
}

func (c Config) validateContent() error {
	faults := []error{
		check(c.Domain != "", "--domain", "is missing: the domain that the service's policies are for"),
		check(len(c.Descriptors) > 0, "KEY=VALUE", "are missing: give a descriptor, like tenant=acme"),
		within("--keys", c.Keys, 1, maxKeys),
		check(c.Dist.valid(), "--dist", fmt.Sprintf("%v is none of hot, uniform, zipf", c.Dist)),
	}
	placeholder := false
	for _, d := range c.Descriptors {
		faults = append(faults, check(len(d) > 0, "KEY=VALUE", "one has no entry"))
		for _, e := range d {
			placeholder = placeholder || strings.Contains(e.Value, KeyPlaceholder)
			faults = append(faults, check(e.Key != "", "KEY=VALUE", "an entry has no key"))
		}
	}
	faults = append(faults, check(c.Keys <= 1 || placeholder, "--keys",
		"no value holds "+KeyPlaceholder+", so that every request would be the same: write one like tenant="+KeyPlaceholder))
	return errors.Join(faults...)
}

func (c Config) validatePace() error {
	return errors.Join(
		check(c.Rate >= 0 && c.Rate <= maxRate, "--rate", fmt.Sprintf("must be from 0 to %d a second", maxRate)),
		within("--backlog", c.Backlog, 0, maxBacklog),
		check(c.Backlog == 0 || c.Rate > 0, "--backlog", "needs a rate: a closed loop has no backlog"),
		within("--requests", c.Requests, 0, math.MaxInt64),
		check(c.Duration > 0 || c.Requests > 0, "--duration", "is missing, and so is a number of requests"),
		within("--duration", c.Duration, 0, math.MaxInt64),
		within("--ramp", c.Ramp, 0, math.MaxInt64),
		within("--warmup", c.Warmup, 0, math.MaxInt64),
		within("--timeout", c.Timeout, 0, math.MaxInt64),
		within("--drain", c.Drain, 0, math.MaxInt64),
		check(c.Duration <= 0 || c.Ramp <= c.Warmup+c.Duration, "--ramp", "is longer than the run"),
	)
}

func (c Config) validateFault() error {
	f := c.Fault
	if f == nil {
		return nil
	}
	return errors.Join(
		check(f.Begin != nil, "--fault", "is missing: what to break"),
		check(f.At > 0, "--fault-at", "must be above 0, so that there is a time before the fault to compare with"),
		check(f.For >= 0, "--fault-for", "is negative"),
		check(c.Duration <= 0 || f.At < c.Duration, "--fault-at", fmt.Sprintf("is not within the run of %v", c.Duration)),
		check(c.Duration <= 0 || f.At >= c.Duration || f.For < c.Duration-f.At, "--fault-for",
			fmt.Sprintf("leaves no time after the fault: the run ends after %v", c.Duration)),
	)
}

func (c Config) validateLimit() error {
	if c.Limit == nil {
		return nil
	}
	return check(c.Limit.PerSecond >= 0 && c.Limit.Burst >= 0, "--limit", "is negative")
}

func check(ok bool, flag, problem string) error {
	if ok {
		return nil
	}
	return &FlagError{Flag: flag, Problem: problem}
}

func within[T int | int64 | time.Duration](flag string, v, low, high T) error {
	if v < low {
		return &FlagError{Flag: flag, Problem: fmt.Sprintf("is %v, must be at least %v", v, low)}
	}
	return check(v <= high, flag, fmt.Sprintf("is %v, must be at most %v", v, high))
}

// FlagError is a value in Config that makes no sense. It names the flag of `ratelimit load` that sets it.
type FlagError struct{ Flag, Problem string }

func (e *FlagError) Error() string { return e.Flag + ": " + e.Problem }

// KeyPlaceholder in the value of an Entry stands for the number of the key that is drawn for each request.
const KeyPlaceholder = "{key}"

// Entry is one entry of a request's descriptor.
type Entry struct {
	// Key is sent as it is.
	Key string
	// Value is sent with every KeyPlaceholder replaced by the drawn key, from 0 to Config.Keys-1.
	Value string
}

// Dist says how keys are drawn.
type Dist uint8

// The distributions.
const (
	// Hot draws key 0 nine times out of ten, else any of the others.
	Hot Dist = 1 + iota
	// Uniform draws each key as often as any other.
	Uniform
	// Zipf draws key k in proportion to (k+1)^-1.1: a few keys most of the time, and a long tail.
	Zipf
)

const (
	hotTenths    = 9
	zipfExponent = 1.1
)

// String names the distribution in lower case.
func (d Dist) String() string {
	switch d {
	case Hot:
		return "hot"
	case Uniform:
		return "uniform"
	case Zipf:
		return "zipf"
	default:
		return fmt.Sprintf("dist(%d)", uint8(d))
	}
}

func (d Dist) valid() bool { return d >= Hot && d <= Zipf }

// drawer draws keys; not safe for concurrent use.
type drawer struct {
	dist Dist
	keys int
	rng  *rand.Rand
	zipf *rand.Zipf
}

// newDrawer draws the sequence that seed and stream (the number of the worker) name.
func newDrawer(cfg Config, stream uint64) drawer {
	d := drawer{dist: cfg.Dist, keys: cfg.Keys, rng: rand.New(rand.NewPCG(cfg.Seed, stream))}
	if cfg.Dist == Zipf {
		d.zipf = rand.NewZipf(d.rng, zipfExponent, 1, uint64(cfg.Keys-1))
	}
	return d
}

func (d *drawer) next() int {
	if d.keys == 1 {
		return 0
	}
	switch d.dist {
	case Hot:
		if d.rng.IntN(10) < hotTenths {
			return 0
		}
		return 1 + d.rng.IntN(d.keys-1)
	case Uniform:
		return d.rng.IntN(d.keys)
	case Zipf:
		return int(d.zipf.Uint64())
	default:
		panic(fmt.Sprintf("load: %v passed validation", d.dist))
	}
}

// Limit is what the service is supposed to enforce on every key: at most Burst + PerSecond x seconds.
type Limit struct {
	// PerSecond is the number of hits that a key regains each second.
	PerSecond float64
	// Burst is the number of hits that an unused key admits at once.
	Burst float64
}

// allows is the most hits that one key may admit in a run of the given length.
func (l Limit) allows(seconds float64) float64 { return l.Burst + l.PerSecond*seconds }
