package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// AttachConfig says which deployment to watch. Master and Addresses are required.
type AttachConfig struct {
	// Master is the name by which the Sentinels know the master, Addresses are host:port of those to listen to.
	Master    string
	Addresses []string
	// Data and Sentinels are how the servers let us in; NAT maps announced addresses to those that reach them.
	Data, Sentinels redisconn.Access
	NAT             map[string]string
	// KeyPrefix is that of the service.
	KeyPrefix string

	// Service is the gRPC address to offer load to, of requests with Domain and Descriptors; empty offers none.
	Service     string
	Domain      string
	Descriptors [][]load.Entry
	// Admin is the service's admin address; empty if it is not to be looked at.
	Admin string
	// Rate, Budget, Margin, Before and OnProgress are as those of Config.
	Rate           float64
	Budget, Margin time.Duration
	Before         time.Duration
	OnProgress     func(string)

	// Inject breaks something of the caller's own after Before. Default: nothing is broken.
	Inject func(context.Context) error
	// Duration is how long to look; the default is until the context ends, which is no error.
	Duration time.Duration
}

const attached, attachedTitle = "attached", "An existing deployment is watched."

// failover finds the command that orders one.
var failover = regexp.MustCompile(`(?i)\b(sentinel|cluster)['"]?\s+['"]?failover\b`)

// SkipsDetection tells whether a command only orders a failover: that skips what a drill is for.
func SkipsDetection(command string) bool { return failover.MatchString(command) }

// Attach watches an existing deployment until Duration has passed or ctx ends, and says what it saw. It starts
// nothing and, without Inject, breaks nothing. Checks are those that hold in any deployment.
func Attach(ctx context.Context, cfg AttachConfig) (*Report, error) {
	common := Config{
		Rate: cfg.Rate, Budget: cfg.Budget, Margin: cfg.Margin, Before: cfg.Before, OnProgress: cfg.OnProgress,
	}.WithDefaults()
	redisconn.Silence()
	sentinels, err := cfg.connect(cfg.Addresses, cfg.Sentinels)
	defer closeAll(sentinels)
	if err != nil {
		return nil, err
	}
	addresses, err := cfg.discover(ctx, sentinels)
	if err != nil {
		return nil, err
	}
	data, err := cfg.connect(addresses, cfg.Data)
	defer closeAll(data)
	if err != nil {
		return nil, err
	}
	o := &offer{target: cfg.Service, domain: cfg.Domain}
	if cfg.Service != "" {
		o.streams = []Stream{{Name: "the descriptor that was named", PerSecond: common.Rate, Steady: true}}
		o.descriptors, o.keys = [][][]load.Entry{cfg.Descriptors}, []int{1}
	}
	rec := &recording{cfg: common, Report: Report{
		Category: attached, Title: attachedTitle, Started: time.Now(),
		Topology: fmt.Sprintf("%d data nodes and %d Sentinels", len(data), len(sentinels)),
		Budget:   Time(common.Budget), Streams: o.streams,
	}}
	// Load and observers outlast Ctrl-C, else the last requests would look like failures of the service.
	steady := context.WithoutCancel(ctx)
	watching, observers := newObservers(steady, rec)
	observers.stalls(watching)
	observers.nodes(watching, data)
	observers.sentinels(watching, cfg.Master, sentinels)
	if cfg.Admin != "" {
		observers.service(watching, service{&lab.Service{Admin: cfg.Admin}})
	}
	before := cfg.snapshot(steady, sentinels, addresses, rec.Started)
	common.OnProgress("looking at " + cfg.Master + ", now at " + addresses[0])
	err = cfg.look(ctx, rec, o, func() { before = cfg.snapshot(steady, sentinels, addresses, rec.Started) })
	rec.Length = rec.now()
	observers.stop()
	if err != nil && len(rec.answers) == 0 {
		return nil, err // the load could not begin
	}
	report := rec.analyse()
	rec.checkAttached(cfg.Master, before, cfg.snapshot(steady, sentinels, addresses, rec.Started))
	if cfg.Admin != "" && len(rec.service) == 0 {
		report.Unchecked = append(report.Unchecked, "the service's state, because --admin does not answer")
	}
	return report, err
}

// look offers the load and injects the fault, and returns when it is time. It calls beforeFault just before the
// injection.
func (c AttachConfig) look(ctx context.Context, rec *recording, o *offer, beforeFault func()) error {
	if c.Duration > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.Duration)
		defer cancel()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop, loaded := make(chan struct{}), make(chan error, 1)
	go func() {
		err := o.run(context.WithoutCancel(ctx), rec, stop)
		if err != nil {
			cancel() // there is nothing to see
		}
		loaded <- err
	}()
	if c.Inject != nil {
		if redisconn.Sleep(ctx, rec.cfg.Before) {
			beforeFault()
		}
		var counted Check
		rec.locked(func() { counted = rec.checkPolicyMatches() })
		injection := c.inject(ctx, rec, counted.Passed)
		rec.check(injection)
		rec.cfg.OnProgress(injection.Got)
		if !counted.Passed {
			cancel() // The drill has failed already.
		}
	}
	<-ctx.Done()
	close(stop)
	return <-loaded
}

func (c AttachConfig) inject(ctx context.Context, rec *recording, isCounted bool) Check {
	check := Check{Name: "the fault is injected", Want: "exit status 0"}
	if ctx.Err() != nil {
		check.Got = "the drill ended before the fault was to be injected"
		return check
	}
	if !isCounted {
		check.Got = "--inject was not run, because no policy counts the requests"
		return check
	}
	rec.act(Injected, "the fault that was named")
	switch err := c.Inject(ctx); {
	case err == nil:
		check.Got, check.Passed = "the fault's command has ended", true
	case ctx.Err() != nil:
		check.Got = "--inject: still ran when the drill ended, and was killed"
	default:
		check.Got = err.Error()
	}
	return check
}

// connect makes clients for announced addresses.
func (c AttachConfig) connect(addresses []string, access redisconn.Access) ([]server, error) {
	var list []server
	for _, address := range addresses {
		client, err := c.client(address, access, 500*time.Millisecond)
		if err != nil {
			return list, err
		}
		list = append(list, server{name: address, address: address, client: client})
	}
	return list, nil
}

func (c AttachConfig) client(address string, access redisconn.Access, timeout time.Duration) (*redis.Client, error) {
	target, err := access.TargetAt(address, cmp.Or(c.NAT[address], address))
	if err != nil {
		return nil, err
	}
	return redisconn.NewClient(target, timeout), nil
}

func closeAll(servers []server) {
	for _, s := range servers {
		_ = s.client.Close() // nothing is under way
	}
}

// discover asks the first Sentinel that answers for the addresses of the master and of its replicas, in this order.
func (c AttachConfig) discover(ctx context.Context, sentinels []server) ([]string, error) {
	var errs []error
	for _, s := range sentinels {
		words, err := s.client.Do(ctx, "sentinel", "get-master-addr-by-name", c.Master).StringSlice()
		if err == nil && len(words) != 2 {
			err = errors.New("it does not know that master")
		}
		var replies []any
		if err == nil {
			replies, err = s.client.Do(ctx, "sentinel", "replicas", c.Master).Slice()
		}
		replicas, listErr := redisconn.ParseList(replies)
		if err = errors.Join(err, listErr); err != nil {
			errs = append(errs, fmt.Errorf("drill: %s: %w", s.name, err))
			continue
		}
		addresses := []string{net.JoinHostPort(words[0], words[1])}
		for _, r := range replicas {
			addresses = append(addresses, addressOf(r))
		}
		return addresses, nil
	}
	return nil, errors.Join(errs...)
}
