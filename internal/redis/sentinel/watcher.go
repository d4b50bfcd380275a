// Package sentinel finds the master of a Redis deployment through its Sentinels.
//
// A Watcher asks every Sentinel it knows who the master is, about once a second, and listens to their events, so that
// it learns of a failover within milliseconds. masterVote decides which of several answers is right. Whether the server
// really is a master is checked by whoever connects to it; that a master is down is decided by the Sentinels alone.
package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

var (
	// ErrNoSentinel means that no Sentinel can be reached, or that none accepts the login.
	ErrNoSentinel = errors.New("no Sentinel answers")
	// ErrUnknownMaster means that Sentinels answer, and none of them knows a master of that name.
	ErrUnknownMaster = errors.New("no Sentinel knows this master")
	// ErrUndecided means that Sentinels name masters, but not yet enough of them the same one.
	ErrUndecided = errors.New("the Sentinels do not agree yet")
)

const (
	// maxSentinels is how many are watched at most.
	maxSentinels = 32
	// suspectSpacing is the shortest time between two calls of Suspect that have effect: all connections break at once.
	suspectSpacing = 100 * time.Millisecond
	// alertTime is how long the Sentinels are asked more often after the last sign of trouble.
	alertTime = 3 * time.Second
)

// timing holds the times that tests change.
type timing struct {
	poll    time.Duration // how often each Sentinel is asked, and the longest silence of a subscription without a PING
	alert   time.Duration // how often it is asked while the master is in doubt
	connect time.Duration // the longest that opening a connection may take, and its first answer: nobody waits for them
	timeout time.Duration // of the other answers, unless the Sentinel is so far away that they take longer
	forget  time.Duration // after which a Sentinel is forgotten that does not answer and that no other one names
}

var defaultTiming = timing{
	poll: time.Second, alert: 100 * time.Millisecond, connect: 5 * time.Second, timeout: 200 * time.Millisecond,
	forget: time.Minute,
}

func (t timing) patience() redisconn.Patience {
	return redisconn.Patience{Min: t.timeout, Max: t.connect}
}

// Config says which Sentinels to ask about which master. Master and Addresses are required.
type Config struct {
	// Master is the name by which the Sentinels know the master.
	Master string
	// Addresses are host:port of some Sentinels. The others are learnt from them.
	Addresses []string
	// Data is the login at the master and its replicas, Sentinels that at the Sentinels.
	Data, Sentinels redisconn.Access
	// NAT maps announced addresses, of data nodes and Sentinels alike, to those that reach them. TLS still verifies the
	// announced host.
	NAT map[string]string
	// Observe is called with everything that happens, by several goroutines at once. It must not block. Default: nothing.
	Observe func(Notice)
}

// Validate reports every setting that is missing or wrong.
func (c Config) Validate() error {
	errs := []error{c.Data.Validate(), c.Sentinels.Validate()}
	fault := func(format string, args ...any) { errs = append(errs, fmt.Errorf("sentinel: "+format, args...)) }
	if c.Master == "" || !isWord(c.Master) {
		fault("the name of the master is %q, must be one word", c.Master)
	}
	if len(c.Addresses) == 0 || len(c.Addresses) > maxSentinels {
		fault("%d addresses of Sentinels are given, must be from 1 to %d", len(c.Addresses), maxSentinels)
	}
	for _, address := range c.Addresses {
		if !isAddress(address) {
			fault("address %q is not host:port", address)
		}
	}
	for announced, reached := range c.NAT {
		if !isAddress(announced) || !isAddress(reached) {
			fault("NAT from %q to %q is not from host:port to host:port", announced, reached)
		}
	}
	return errors.Join(errs...)
}

// reachedAt is where a server is reached that announces this address.
func (c *Config) reachedAt(announced string) string { return cmp.Or(c.NAT[announced], announced) }

// Watcher knows where the master is. It is safe for concurrent use. It implements redisstore.Mover.
type Watcher struct {
	cfg     Config
	timing  timing
	running sync.WaitGroup // the goroutines of all Sentinels

	// mu guards the rest. It is never held during I/O or a call of Observe.
	mu        sync.Mutex
	start     func(*sentinelConn) // begins to watch a Sentinel; nil unless Run is running
	sentinels map[string]*sentinelConn
	vote      masterVote
	failover  failover
	notices   []Notice      // that are still to be reported
	quorum    Quorum        // that was last reported
	moved     chan struct{} // closed when Resolve's answer changes
	since     time.Time
	switches  uint64

	alertUntil time.Time
	suspected  time.Time // when Suspect last had an effect
}

// New returns a watcher. It knows nothing before Run is called.
func New(cfg Config) (*Watcher, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Observe == nil {
		cfg.Observe = func(Notice) {}
	}
	w := &Watcher{
		cfg: cfg, timing: defaultTiming, sentinels: map[string]*sentinelConn{},
		vote: masterVote{voters: map[string]*voter{}}, moved: make(chan struct{}),
	}
	for _, address := range cfg.Addresses {
		w.add(address, true)
	}
	return w, nil
}

// String names the master and the configured Sentinels.
func (w *Watcher) String() string {
	return w.cfg.Master + " of the Sentinels " + strings.Join(w.cfg.Addresses, ", ")
}

// Run watches until ctx ends. It must be called once, and returns when all of its goroutines have ended.
func (w *Watcher) Run(ctx context.Context) {
	w.mu.Lock()
	w.start = func(c *sentinelConn) { c.start(ctx) }
	for _, c := range w.sentinels {
		w.start(c)
	}
	w.mu.Unlock()
	<-ctx.Done()
	w.mu.Lock()
	w.start = nil
	w.mu.Unlock()
	w.running.Wait()
}

// Resolve returns the master with the credentials as they are now. It waits until a master is known. Its error wraps
// that of ctx and says why none is.
func (w *Watcher) Resolve(ctx context.Context) (redisconn.Target, error) {
	for {
		w.mu.Lock()
		master, moved := w.vote.accepted.master, w.moved
		w.mu.Unlock()
		if master != "" {
			return w.target(master)
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return redisconn.Target{}, fmt.Errorf("sentinel: master %q: %w: %w", w.cfg.Master, w.explain(), ctx.Err())
		}
	}
}

// Moved returns a channel that is closed when Resolve returns another address than now.
func (w *Watcher) Moved() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.moved
}

// Suspect has the Sentinels asked at once, and more often for a while. It is called when the master turns out not to be
// one, or to be away. It does not block.
func (w *Watcher) Suspect() {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.alertUntil = now.Add(alertTime)
	if now.Sub(w.suspected) >= suspectSpacing {
		w.suspected = now
		w.hurryAll()
	}
}

// Replicas returns the replicas that can be reached, as the Sentinels last described them.
func (w *Watcher) Replicas() []redisconn.Target {
	w.mu.Lock()
	replicas := w.replicas()
	w.mu.Unlock()
	var targets []redisconn.Target
	for _, r := range replicas {
		if t, err := w.target(r.Address); err == nil && r.Healthy {
			targets = append(targets, t)
		}
	}
	return targets
}

func (w *Watcher) target(announced string) (redisconn.Target, error) {
	t, err := w.cfg.Data.TargetAt(announced, w.cfg.reachedAt(announced))
	if err != nil {
		return redisconn.Target{}, fmt.Errorf("sentinel: master %q: %w", w.cfg.Master, err)
	}
	return t, nil
}

// explanation is why no master is known. What its causes say by themselves may not be fit for a log line.
type explanation struct {
	text   string
	causes []error
}

func (e explanation) Error() string   { return e.text }
func (e explanation) Unwrap() []error { return e.causes }

// explain says why no master is known. If no Sentinel can be used, the error also wraps what it shows.
func (w *Watcher) explain() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	reachable, ignorant := 0, 0
	var problems []string
	causes := []error{ErrNoSentinel}
	for _, c := range w.sorted() {
		switch {
		case c.reachable:
			reachable++
		case errors.Is(c.err, ErrUnknownMaster):
			ignorant++
		}
		if c.err != nil && len(problems) < 3 {
			problems = append(problems, c.address+": "+clean(c.err.Error()))
			causes = append(causes, c.err)
		}
	}
	switch {
	case reachable > 0:
		causes = []error{ErrUndecided}
	case ignorant > 0:
		causes = []error{ErrUnknownMaster}
	}
	return explanation{causes: causes, text: fmt.Sprintf("%v (%d of %d Sentinels know it, %d do not; %s)",
		causes[0], reachable, len(w.sentinels), ignorant, strings.Join(problems, "; "))}
}
