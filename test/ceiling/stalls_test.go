package ceiling_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/memnet"
)

const (
	// shortestOpening is the default of --breaker-early-end-after.
	shortestOpening = 500 * ms
	// retransmission is how long TCP waits before it sends a lost packet again.
	retransmission = 200 * ms
)

// trouble disturbs the fleet until ctx ends. It returns how often it has struck, and for how long in all.
type trouble struct {
	name   string
	strike func(ctx context.Context, f *fleet) (times int, length time.Duration)
}

// repeated strikes after each pause.
func repeated(name string, pause func(*rand.Rand) time.Duration, strike func(*fleet)) trouble {
	return trouble{name, func(ctx context.Context, f *fleet) (times int, length time.Duration) {
		random := rand.New(rand.NewPCG(*seed, 1)) // Each run has the same pauses.
		for ; redisconn.Sleep(ctx, pause(random)); times++ {
			began := time.Now()
			strike(f)
			length += time.Since(began)
		}
		return times, length
	}}
}

func always(pause time.Duration) func(*rand.Rand) time.Duration {
	return func(*rand.Rand) time.Duration { return pause }
}

func stalls(length, period time.Duration) trouble {
	name := fmt.Sprintf("stall_of_%v_every_%v", length, period)
	return repeated(name, always(period-length), func(f *fleet) { f.redis.work(length) })
}

func randomStalls(length, meanPause time.Duration) trouble {
	pause := func(r *rand.Rand) time.Duration { return time.Duration(r.ExpFloat64() * float64(meanPause)) }
	name := fmt.Sprintf("stall_of_%v_after_about_%v", length, meanPause)
	return repeated(name, pause, func(f *fleet) { f.redis.work(length) })
}

func resets(period time.Duration) trouble {
	return repeated(fmt.Sprint("reset_every_", period), always(period), func(f *fleet) { f.redis.Cut() })
}

// losses delays a share of the round trips of the first replica.
func losses(share float64) trouble {
	return trouble{fmt.Sprint("loss_of_", share), func(ctx context.Context, f *fleet) (int, time.Duration) {
		link := f.all[0].link
		link.lose(share)
		<-ctx.Done()
		lost := link.lose(0)
		return lost, time.Duration(lost) * retransmission
	}}
}

var (
	calm     = trouble{"calm", func(context.Context, *fleet) (int, time.Duration) { return 0, 0 }}
	flapping = stalls(300*ms, 700*ms)
)

// endure sends requests during a trouble. It also returns the share of the time that the trouble explains: that of its
// strikes, and the shortest opening of the breaker after each.
func (f *fleet) endure(t trouble, perSecond float64, length time.Duration) (o *outcome, explained float64) {
	ctx, cancel := context.WithTimeout(f.Context(), length)
	defer cancel()
	var striking sync.WaitGroup
	striking.Go(func() {
		times, struck := t.strike(ctx, f)
		explained = float64(struck+time.Duration(times)*shortestOpening) / float64(length)
	})
	o = f.offer(perSecond/capacity(f.policies), length)
	striking.Wait()
	f.awaitAnswers()
	return o, explained
}

func TestStalls_CostNoMoreAfterEarlierFaults(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		trouble
		perSecond float64
	}{
		{stalls(200*ms, 15*time.Second), 100},
		{stalls(200*ms, 1500*ms), 50},
		{stalls(300*ms, 2*time.Second), 50},
		{stalls(300*ms, 1500*ms), 50},
		{stalls(time.Second, 4*time.Second), 50},
		{randomStalls(200*ms, 1500*ms), 50},
		{randomStalls(time.Second, 8*time.Second), 50},
		{losses(0.01), 200},
		{losses(0.03), 10},
		{resets(1200 * ms), 50},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			play(t, setup{replicas: 1, policies: 1}, func(f *fleet) {
				measure := func(when string) float64 {
					o, explained := f.endure(c.trouble, c.perSecond, 2*time.Minute)
					if f.Logf("%s: %v", when, o); o.failed() > explained {
						f.Errorf("%s, %.1f %% fail, and the faults explain up to %.1f %%", when, 100*o.failed(), 100*explained)
					}
					return o.failed()
				}
				atFirst := measure("at first")
				for _, earlier := range []trouble{flapping, resets(100 * ms)} {
					f.endure(earlier, c.perSecond, 12*time.Second)
					// Arrivals, losses and the jitter of pauses are random.
					if later := measure("after " + earlier.name); later > 1.25*atFirst+0.03 {
						f.Errorf("after %s, %.1f %% fail, and at first %.1f %%", earlier.name, 100*later, 100*atFirst)
					}
				}
			})
		})
	}
}

func TestLosses_OfOneReplicaFailFewRequests(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 3, policies: 1}, func(f *fleet) {
		o, _ := f.endure(losses(0.1), 60, 5*time.Minute)
		if f.Log(o); o.failed() > 0.03 {
			f.Error("want at most 3 % failed")
		}
		f.endure(calm, 60, 35*time.Second)
		if !f.all[0].isHealthy.Load() {
			f.Error("Envoy still avoids the replica 35 s after its fault")
		}
	})
}

// Envoy prefers a new replica until its breaker has flapped too.
func TestStalls_SpreadTheCallsOverAllReplicasSoonAfterOneHasJoined(t *testing.T) {
	t.Parallel()
	play(t, setup{replicas: 3, policies: 1}, func(f *fleet) {
		trouble := stalls(300*ms, 2*time.Second)
		f.endure(trouble, 200, 20*time.Second)
		f.add(1)
		if o, explained := f.endure(trouble, 200, 10*time.Second); o.failed() > explained {
			f.Errorf("while a replica joins: %v, and the stalls explain up to %.1f %%", o, 100*explained)
		}
		for range 30 {
			if healthy := f.count(func(r *replica) bool { return r.isHealthy.Load() }); healthy > 0 {
				f.Fatalf("Envoy sends all calls to %d of 4 replicas", healthy)
			}
			f.endure(trouble, 200, 2*time.Second)
		}
	})
}

// link is the way of one replica to the master. It implements redisstore.Mover and redisconn.Dialer.
type link struct {
	*sentinels

	mu     sync.Mutex
	random *rand.Rand
	share  float64
	lost   int
}

// lose sets the share of the replies that TCP has to send again. It returns how many were lost with the last share.
func (l *link) lose(share float64) (lost int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	lost, l.lost = l.lost, 0
	l.share, l.random = share, rand.New(rand.NewPCG(*seed, 2))
	return lost
}

func (l *link) losesReply() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.share == 0 || l.random.Float64() >= l.share {
		return false
	}
	l.lost++
	return true
}

func (l *link) Resolve(ctx context.Context) (redisconn.Target, error) {
	target, err := l.sentinels.Resolve(ctx)
	target.Dialer = l
	return target, err
}

func (l *link) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := l.dialer.DialContext(ctx, network, address)
	if plain, ok := conn.(*memnet.Conn); ok {
		return lossyConn{plain, l}, nil
	}
	return conn, err
}

type lossyConn struct {
	*memnet.Conn
	link *link
}

func (c lossyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil && c.link.losesReply() {
		time.Sleep(retransmission)
	}
	return n, err
}
