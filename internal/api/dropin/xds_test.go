package dropin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/v3"
	configv3 "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// controlPlane is a server of go-control-plane that can be stopped and started again. Connections to it need no network, so
// that the time is that of the test.
type controlPlane struct {
	t     *testing.T
	cache cache.SnapshotCache
	stop  func()

	mu       sync.Mutex
	listener *pipes // nil while it is stopped
	answers  []string
}

// pipes is a listener for connections within the process.
type pipes struct {
	accept chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.accept:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipes", Net: "unix"} }

func (c *controlPlane) dial(context.Context, string) (net.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.listener == nil {
		return nil, errors.New("nobody listens")
	}
	here, there := net.Pipe()
	c.listener.accept <- there
	return here, nil
}

func (c *controlPlane) start() {
	c.cache = cache.NewSnapshotCache(false, cache.IDHash{}, nil)
	ctx, cancel := context.WithCancel(c.t.Context())
	s := grpc.NewServer()
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(s, server.NewServer(ctx, c.cache, server.CallbackFuncs{
		StreamRequestFunc: func(_ int64, r *discoveryv3.DiscoveryRequest) error {
			c.mu.Lock()
			defer c.mu.Unlock()
			switch {
			case r.GetResponseNonce() == "":
				c.answers = append(c.answers, "call of "+r.GetNode().GetId())
			case r.GetErrorDetail() != nil:
				c.answers = append(c.answers, "NACK, has "+r.GetVersionInfo()+": "+r.GetErrorDetail().GetMessage())
			default:
				c.answers = append(c.answers, "ACK "+r.GetVersionInfo())
			}
			return nil
		},
	}))
	l := &pipes{accept: make(chan net.Conn, 1), closed: make(chan struct{})}
	var served sync.WaitGroup
	served.Go(func() { _ = s.Serve(l) })
	c.mu.Lock()
	c.listener = l
	c.mu.Unlock()
	c.stop = func() {
		c.mu.Lock()
		c.listener = nil
		c.mu.Unlock()
		cancel()
		s.Stop()
		served.Wait()
	}
}

// set gives the service a limit for each domain, as in "a=3", and waits until it has answered.
func (c *controlPlane) set(version string, domains ...string) {
	var resources []types.Resource
	for _, d := range domains {
		name, requests, _ := strings.Cut(d, "=")
		limit := &configv3.RateLimitPolicy{Unit: configv3.RateLimitUnit_YEAR}
		if _, err := fmt.Sscan(requests, &limit.RequestsPerUnit); err != nil {
			limit.Unit = configv3.RateLimitUnit_UNKNOWN // which no service can use
		}
		resources = append(resources, &configv3.RateLimitConfig{
			Name: name, Domain: name, Descriptors: []*configv3.RateLimitDescriptor{{Key: "k", RateLimit: limit}},
		})
	}
	snapshot, err := cache.NewSnapshot(version, map[resource.Type][]types.Resource{resource.RateLimitConfigType: resources})
	if err == nil {
		err = c.cache.SetSnapshot(c.t.Context(), "node", snapshot)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	synctest.Wait()
}

// heard returns what the service has told since the last time.
func (c *controlPlane) heard() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer func() { c.answers = nil }()
	return c.answers
}

// subscribe follows the control plane until the test ends. Lost counts the reports of a failed call.
func subscribe(t *testing.T, there *controlPlane) (source *policy.Source, lost *atomic.Int64) {
	source, err := policy.NewSourceOf(nil, []string{"xds"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	lost = new(atomic.Int64)
	s := NewSubscription(&ControlPlane{Address: "passthrough:///there", Node: "node"}, Options{}, source.Install, func(err error) {
		if err != nil {
			lost.Add(1)
		}
	})
	s.dialing = []grpc.DialOption{grpc.WithContextDialer(there.dial)}
	var running sync.WaitGroup
	running.Go(func() { s.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return source, lost
}

func TestSubscription_FollowsAControlPlane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		there := &controlPlane{t: t}
		source, lost := subscribe(t, there)

		check := func(when string, limits string, heard ...string) {
			t.Helper()
			if diff := cmp.Diff(heard, there.heard()); diff != "" {
				t.Errorf("%s, the control plane hears (-want +got):\n%s", when, diff)
			}
			if got := strings.Join(strings.Fields(limitsOf(source.Current())), " "); got != limits {
				t.Errorf("%s, the limits are %q, want %q", when, got, limits)
			}
		}

		time.Sleep(time.Minute)
		if n := lost.Load(); n < 5 || n > 20 {
			t.Errorf("%d calls in the first minute without a control plane, want about 8", n)
		}
		there.start()
		time.Sleep(2 * longestPause)
		check("before there is a configuration", "", "call of node")
		there.set("1", "a=1", "b=1")
		check("at first", "a=1 b=1", "ACK 1")

		there.set("2", "a=none", "b=2")
		check("with a mistake in one domain", "a=1 b=2",
			`NACK, has part of 2: xDS resource a: unit is "unknown", want second, minute, hour, day, week, month or year`)
		time.Sleep(time.Minute)
		if n := len(there.heard()); n < 5 || n > 15 {
			t.Errorf("%d refusals in a minute, want one each %v", n, refusalPause)
		}
		there.set("3", "a=3", "b=3")
		time.Sleep(refusalPause + time.Second)
		if heard := there.heard(); heard[len(heard)-1] != "ACK 3" {
			t.Errorf("without the mistake, the control plane hears %q", heard)
		}
		check("without the mistake", "a=3 b=3")

		there.stop()
		time.Sleep(time.Hour)
		check("while the control plane is away", "a=3 b=3")
		there.start()
		there.set("1", "a=4")
		time.Sleep(longestPause + longestPause/2)
		check("when it has only found one domain yet", "a=4 b=3", "call of node", "ACK 1")
		there.set("2", "a=4", "b=4")
		check("when it has found the other", "a=4 b=4", "ACK 2")

		there.set("3", "a=4")
		time.Sleep(vanishedFor - time.Second)
		check("when a domain has just been removed", "a=4 b=4", "ACK 3")
		time.Sleep(2 * time.Second)
		check("some time later", "a=4")
		there.set("4")
		time.Sleep(vanishedFor + time.Second)
		check("without any domain", "", "ACK 4")
		there.stop()
	})
}

// The rollback has the old version, as with a hash or a commit.
func TestSubscription_GetsTheRollbackOfARefusedUpdate(t *testing.T) {
	for name, c := range map[string]struct {
		update        []string
		limits, heard string
	}{
		"nothing is installed":       {[]string{"a=none", "b=1"}, "a=1 b=1", "NACK, has good:"},
		"a limit is changed":         {[]string{"a=none", "b=2"}, "a=1 b=2", "NACK, has part of bad:"},
		"a domain is added":          {[]string{"a=none", "b=1", "c=1"}, "a=1 b=1 c=1", "NACK, has part of bad:"},
		"an invalid domain is added": {[]string{"a=1", "b=2", "c=none"}, "a=1 b=2", "NACK, has part of bad:"},
		"a domain is removed":        {[]string{"a=none"}, "a=1", "NACK, has part of bad:"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				there := &controlPlane{t: t}
				there.start()
				defer there.stop()
				source, lost := subscribe(t, there)
				there.set("good", "a=1", "b=1")
				there.heard()
				there.set("bad", c.update...)
				time.Sleep(time.Minute)
				for _, heard := range there.heard() {
					if !strings.HasPrefix(heard, c.heard) {
						t.Errorf("the control plane hears %q, want %q", heard, c.heard)
					}
				}
				if got := limitsOf(source.Current()); got != c.limits || source.Status().LastError == "" {
					t.Errorf("after the update, the limits are %q, want %q and an error", got, c.limits)
				}
				there.set("good", "a=1", "b=1")
				time.Sleep(2*refusalPause + vanishedFor + time.Second)
				if heard := there.heard(); heard[len(heard)-1] != "ACK good" {
					t.Errorf("after the rollback, the control plane hears %q", heard)
				}
				if got, fault := limitsOf(source.Current()), source.Status().LastError; got != "a=1 b=1" || fault != "" {
					t.Errorf("after the rollback, the limits are %q, and the error is %q", got, fault)
				}
				if n := lost.Load(); n > 0 {
					t.Errorf("the control plane was reported as unavailable %d times", n)
				}
			})
		})
	}
}

// go-control-plane gives the empty version to a snapshot without this type of resource.
func TestSubscription_GetsAnEmptySnapshotAfterARefusedUpdate(t *testing.T) {
	for _, update := range [][]string{{"a=none", "b=1"}, {"a=none", "b=2"}} {
		synctest.Test(t, func(t *testing.T) {
			there := &controlPlane{t: t}
			there.start()
			defer there.stop()
			source, _ := subscribe(t, there)
			there.set("good", "a=1", "b=1")
			there.set("bad", update...)
			time.Sleep(time.Minute)
			there.set("")
			time.Sleep(2*refusalPause + vanishedFor + time.Second)
			if got, fault := limitsOf(source.Current()), source.Status().LastError; got != "" || fault != "" {
				t.Errorf("%s: after the deletion, the limits are %q, and the error is %q", update, got, fault)
			}
		})
	}
}

// limitsOf writes the limit of each domain like controlPlane.set.
func limitsOf(set *policy.Set) string {
	var limits []string
	for _, name := range set.Domains() {
		for _, p := range set.Domain(name).Policies() {
			limits = append(limits, fmt.Sprintf("%s=%d", name, p.Limits[0].Tokens()))
		}
	}
	return strings.Join(slices.Sorted(slices.Values(limits)), " ")
}
