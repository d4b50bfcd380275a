package model

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// One client makes overlapping requests under a policy with an estimate, while the store fails and recovers. The limit
// regains no token within a history, so a ledger of the requests tells what each answer must be.

const (
	endWait = 10 * time.Minute // for a store that is down
	// A replica that has got an end from another fallback limiter allows sharedRunning requests, for sharedLife.
	sharedLife    = 10 * time.Minute
	sharedRunning = 20
	emptyLife     = time.Minute // After a timeout, a replica denies a bucket that it has seen empty so long ago.
	plainLimit    = 1_000_000
)

// visit is a request that was allowed.
type visit struct {
	answer
	replica   int
	at, endAt time.Time
	charged   int64 // by the store, at the start
	used      int64
	paid      int64 // in the store
	isSettled bool  // The store knows of the end.
	isPending bool  // The end waits for the store.
}

// fallback is what the fallback limiter of a replica can know.
type fallback struct {
	used         span[int64]
	least, most  []time.Time // the starts of the requests that it counts as running
	credits      int         // It has at most so many, from ends for which it has counted no request.
	sharedUntil  time.Time
	blockedUntil time.Time // at the latest
}

type ledger struct {
	policy
	size, estimate int64
	life           time.Duration
	hasCache       bool

	health       health
	visits       []*visit
	fallbacks    []fallback
	blockedUntil time.Time // at the latest, in the store
	exhaustedAt  time.Time // when settled usage last left no room in the store
}

// stored returns what the store has charged, and how much of that is no longer reserved.
func (l *ledger) stored() (total int64, settled span[int64]) {
	for _, v := range l.visits {
		total += v.paid
		if v.isSettled || time.Since(v.at) > l.life+l.life/20 {
			settled.low += v.paid
		}
		if v.isSettled || time.Since(v.at) >= l.life {
			settled.high += v.paid
		}
	}
	return total, settled
}

func (l *ledger) fits(used int64) bool { return used+l.estimate <= l.size }

func (l *ledger) noteExhaustion() {
	if _, settled := l.stored(); !l.fits(settled.high) {
		l.exhaustedAt = time.Now()
	}
}

func secondsUntil(t time.Time) int64 { return seconds(times{high: time.Until(t)}).high }

// checkDenial checks a denial that a block, settled usage or running requests can explain. It notes a new block.
func (l *ledger) checkDenial(got answer, blockedUntil *time.Time, isUsedUp, isBusy bool) error {
	switch {
	case got.failed != "" || got.retryAfter < 1:
		return errors.New("want a denial with retry-after")
	case isUsedUp:
		*blockedUntil = time.Now().Add(l.blockFor)
	case got.retryAfter <= secondsUntil(*blockedUntil):
	case !isBusy:
		return errors.New("the client is within its limit, and was denied")
	case got.retryAfter > 1:
		return errors.New("only running requests are in the way, so want retry-after: 1")
	}
	return nil
}

// withStore returns the check for a request that begins now, while the store is healthy.
func (l *ledger) withStore() func(answer) error {
	total, settled := l.stored()
	isUsedUp := !l.fits(settled.high) || l.hasCache && time.Since(l.exhaustedAt) < denialLife
	return func(got answer) error {
		switch left := l.size - total - l.estimate; {
		case got.allowed && (left < 0 || got.headers == nil || got.headers.left != left):
			return fmt.Errorf("want %d tokens left, got %+v", left, got.headers)
		case got.allowed:
			return nil
		case !l.fits(settled.low) && got.retryAfter <= 1:
			return errors.New("the limit is used up, so want a long retry-after")
		}
		return l.checkDenial(got, &l.blockedUntil, isUsedUp, !l.fits(total))
	}
}

func (l *ledger) expire(f *fallback) {
	f.least = filter(f.least, func(at time.Time) bool { return time.Since(at) < l.life })
	f.most = filter(f.most, func(at time.Time) bool { return time.Since(at) <= l.life+l.life/20 })
}

// checkFallback checks an answer that was given without the store.
func (l *ledger) checkFallback(f *fallback, got answer) error {
	if !l.failOpen {
		if got.failed == "" && got.mark != "refused" {
			return errors.New("want a 503")
		}
		return nil
	}
	l.expire(f)
	running := int(max(1, l.size/l.estimate))
	if time.Now().Before(f.sharedUntil) {
		running = max(running, sharedRunning)
	}
	if !got.allowed {
		if l.health == slow && got.retryAfter > 0 && got.retryAfter <= secondsUntil(l.blockedUntil) {
			return nil // The replica has seen the block in the store.
		}
		wasEmpty := l.health == slow && time.Since(l.exhaustedAt) <= emptyLife
		return l.checkDenial(got, &f.blockedUntil, !l.fits(f.used.high) || wasEmpty, len(f.most) >= running)
	}
	if !l.fits(f.used.low) || len(f.least) >= running {
		return fmt.Errorf("want a denial: this replica knows of %v tokens and %d running requests", f.used, len(f.least))
	}
	if f.most = append(f.most, time.Now()); f.credits > 0 {
		f.credits--
	} else {
		f.least = append(f.least, time.Now())
	}
	return nil
}

// end notes the end of a request. It arrives at a replica now.
func (l *ledger) end(v *visit, replica int, used int64) {
	f := &l.fallbacks[replica]
	if v.replica != replica && v.charged == 0 {
		f.sharedUntil = time.Now().Add(sharedLife)
	}
	f.used.high += used
	if v.charged == 0 {
		l.expire(f)
		if len(f.least) == 0 && time.Now().Before(f.sharedUntil) {
			f.credits++
		}
		f.least, f.most = f.least[:max(0, len(f.least)-1)], f.most[min(1, len(f.most)):]
		if l.health != healthy {
			f.used.low += used
		}
	}
	v.used, v.endAt, v.isPending = used, time.Now(), true
	l.settle()
}

// settle passes the ends that still wait to the store, unless that is down.
func (l *ledger) settle() {
	for _, v := range filter(l.visits, func(v *visit) bool { return v.isPending && l.health != down }) {
		v.isPending = false
		if time.Since(v.endAt) < endWait {
			v.paid, v.isSettled = v.used, true
		}
	}
}

// isAboutToGiveUp tells whether it depends on the moment of the next attempt if an end reaches the store.
func (l *ledger) isAboutToGiveUp() bool {
	return slices.ContainsFunc(l.visits, func(v *visit) bool {
		return v.isPending && (time.Since(v.endAt)-endWait).Abs() < time.Second
	})
}

// client plays one history.
type client struct {
	ledger
	g       generator
	svc     *service
	faults  *faults
	running []*visit
	log     []string
}

func (c *client) note(format string, values ...any) {
	c.log = append(c.log, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, values...))
}

func requestTo(path string, replica int) call {
	r := plainRequest
	r.path = path
	return call{stage: late, http: &r, replica: replica}
}

func (c *client) start(ctx context.Context) error {
	v := &visit{replica: c.g.IntN(len(c.fallbacks)), at: time.Now()}
	check := func(got answer) error { return c.checkFallback(&c.fallbacks[v.replica], got) }
	if c.health == healthy {
		check, v.charged, v.paid = c.withStore(), c.estimate, c.estimate
	}
	v.answer = c.svc.send(ctx, requestTo("/a", v.replica), answer{})
	c.note("#%d starts at replica %d: allowed %v, retry-after %d", len(c.visits), v.replica, v.allowed, v.retryAfter)
	err := check(v.answer)
	if v.allowed {
		c.visits = append(c.visits, v)
		if c.g.IntN(20) > 0 { // The end of the others is lost.
			c.running = append(c.running, v)
		}
	}
	return err
}

// finish ends a running request. One in so many has used tokens.
func (c *client) finish(ctx context.Context, usesOneIn int) {
	i, replica := c.g.IntN(len(c.running)), c.g.IntN(len(c.fallbacks))
	v, used := c.running[i], oneIn(c.g, usesOneIn, 1, c.estimate, 2*c.estimate)
	c.running = slices.Delete(c.running, i, i+1)
	r := response{status: 200, used: fmt.Sprint(used)}
	if used > 0 && c.route.cost.statuses != nil {
		used, r.status = 1, 401
	}
	c.note("#%d ends at replica %d, and has used %d", slices.Index(c.visits, v), replica, used)
	c.end(v, replica, used)
	c.svc.send(ctx, call{stage: late, response: &r, ended: true, replica: replica}, v.answer)
}

// setHealth leaves the replicas a second before and after the change, to make up for what the store has missed.
func (c *client) setHealth(h health) {
	time.Sleep(time.Second)
	for c.isAboutToGiveUp() {
		time.Sleep(time.Second)
	}
	c.note("the store is %s", h)
	c.health = h
	c.faults.health.Store(h)
	c.settle()
	time.Sleep(time.Second)
}

func (c *client) play(ctx context.Context) (err error) {
	usesOneIn, endsIn100 := pick(c.g, 3, 10, 1000), pick(c.g, 20, 45, 60)
	c.setHealth(pick(c.g, healthy, healthy, down, slow))
	for i := 0; i < 120 && err == nil; i++ {
		c.noteExhaustion()
		switch n := c.g.IntN(100); {
		case n < 5:
			c.setHealth(pick(c.g, healthy, healthy, down, slow))
		case n < 10:
			time.Sleep(pick(c.g, time.Second, 5*time.Second, 20*time.Second, c.life*9/10, c.life*11/10))
		case n < 10+endsIn100 && len(c.running) > 0:
			c.finish(ctx, usesOneIn)
		default:
			err = c.start(ctx)
		}
	}
	if err != nil || c.failOpen {
		return err
	}
	// Neither a 429 nor a 503 has cost anything under the policy without an estimate.
	c.setHealth(healthy)
	got, want := c.svc.send(ctx, requestTo("/b", 0), answer{}), plainLimit-int64(len(c.visits))-1
	if got.headers == nil || !c.hasCache && got.headers.left != want {
		return fmt.Errorf("want %d plain tokens left, got %+v", want, got.headers)
	}
	return nil
}

// reserving returns a policy for the path /a.
func reserving(c cost, l limit) policy {
	return policy{
		id: "p", descriptor: []entry{{key: "endpoint_id", value: "p"}}, limits: []limit{l},
		route: &route{match: []alternative{{path: "/a"}}, cost: c},
	}
}

// plain returns a policy without an estimate, for all paths.
func plain(size int64, failOpen bool) policy {
	return policy{
		id: "q", descriptor: []entry{{key: "endpoint_id", value: "q"}}, route: &route{}, failOpen: failOpen,
		limits: []limit{{algorithm: fixedWindow, size: size, period: day}},
	}
}

func newClient(seed uint64, hasCache bool) (*client, file) {
	g := generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	c := pick(g, cost{statuses: []string{"401"}, estimate: 1}, cost{usage: "response_header", estimate: pick[int64](g, 1, 3, 10)})
	size := c.estimate*pick[int64](g, 1, 2, 5, 5, 20) + g.Int64N(c.estimate)
	p := reserving(c, limit{algorithm: g.algorithm(), size: size, rate: 1, period: day})
	p.failOpen, p.blockFor = g.IntN(4) > 0, pick(g, 0, 30*time.Second, time.Hour)
	return &client{g: g, faults: &faults{}, ledger: ledger{
		policy: p, size: size, estimate: c.estimate, life: c.reservationLife(p.limits), hasCache: hasCache,
		fallbacks: make([]fallback, pick(g, 1, 2, 3)),
	}}, file{policies: []policy{p, plain(plainLimit, p.failOpen)}}
}

// A denial needs a cause: settled usage, a block that settled usage has started, or running requests, which give a
// retry-after of 1 s. An allowed request needs room, in the store or in the fallback limiter of its replica.
func TestGeneratedOutages_DenyNoClientWithinItsLimit(t *testing.T) {
	eachStore(t, func(t *testing.T, s setup) {
		histories := *steps / 100
		if s.redis != nil {
			histories /= 10
		}
		for i, failed := 0, 0; i < histories && failed < *failures; i++ {
			seed := *firstSeed + uint64(i)
			c, f := newClient(seed, s.cache)
			var err error
			s.faults = c.faults
			s.serve(t, func(ctx context.Context, svc *service) {
				c.svc, svc.policies = svc, must(parse(f.yaml()))
				err = c.play(ctx)
				time.Sleep(time.Second) // The store answers its last calls.
			})
			if err != nil {
				failed++
				t.Errorf("-seed %d:\n%s\n%s\n%v", seed, f.yaml(), strings.Join(c.log, "\n"), err)
			}
		}
	})
}

func TestRequest_WaitsForARefundThatItOvertook(t *testing.T) {
	p := reserving(cost{statuses: []string{"401"}, estimate: 1}, limit{algorithm: slidingWindow, size: 1, period: day})
	p.blockFor = time.Hour
	end := call{stage: late, response: &response{status: 200}, ended: true, replica: 1}
	eachStore(t, func(t *testing.T, s setup) {
		for delay, retryAfter := range map[time.Duration]int64{time.Millisecond: 0, 7 * time.Millisecond: 0, 9 * time.Millisecond: 1} {
			var second, third answer
			s.serve(t, func(ctx context.Context, svc *service) {
				svc.policies = must(parse(file{policies: []policy{p}}.yaml()))
				first := svc.send(ctx, requestTo("/a", 0), answer{})
				time.AfterFunc(delay, func() { svc.send(ctx, end, first) })
				second = svc.send(ctx, requestTo("/a", 0), answer{})
				if time.Sleep(10 * time.Millisecond); !second.allowed {
					third = svc.send(ctx, requestTo("/a", 0), answer{})
				}
			})
			if second.retryAfter != retryAfter || !cmp.Or(second.allowed, third.allowed) {
				t.Errorf("with a refund that is delayed by %v: got %+v and then %+v, want retry-after: %d", delay, second, third, retryAfter)
			}
		}
	})
}

func TestRetry_NeedsRoomInAllBucketsAtOnce(t *testing.T) {
	p := reserving(cost{statuses: []string{"401"}, estimate: 1}, limit{algorithm: slidingWindow, size: 1, period: day})
	setup{}.serve(t, func(ctx context.Context, svc *service) {
		svc.policies = must(parse(file{policies: []policy{p, plain(2, false)}}.yaml()))
		first := svc.send(ctx, requestTo("/a", 0), answer{})
		time.AfterFunc(time.Millisecond, func() {
			svc.send(ctx, call{stage: late, response: &response{status: 200}, ended: true}, first)
			svc.send(ctx, requestTo("/b", 1), answer{})
		})
		if svc.send(ctx, requestTo("/a", 0), answer{}).allowed {
			t.Error("three requests have passed a limit of two")
		}
	})
}

func TestTimeout_DoesNotTakeReservedTokensForUsage(t *testing.T) {
	p := reserving(cost{statuses: []string{"401"}, estimate: 1}, limit{algorithm: slidingWindow, size: 2, period: day})
	p.failOpen, p.blockFor = true, time.Hour
	for _, status := range []int{200, 401} {
		s := setup{faults: &faults{}}
		s.serve(t, func(ctx context.Context, svc *service) {
			svc.policies = must(parse(file{policies: []policy{p}}.yaml()))
			start := func(h health) answer {
				s.faults.health.Store(h)
				return svc.send(ctx, requestTo("/a", 0), answer{})
			}
			failedOpen, _, _ := start(down), start(healthy), start(healthy)
			svc.send(ctx, call{stage: late, response: &response{status: status}, ended: true}, failedOpen)
			if got := start(slow); !got.allowed {
				t.Errorf("after an end with %d has found the bucket empty: got %+v", status, got)
			}
			time.Sleep(time.Second)
		})
	}
}

func TestOutage_RefundForTheStoreErasesNoFailure(t *testing.T) {
	p := reserving(cost{statuses: []string{"401"}, estimate: 1}, limit{algorithm: tokenBucket, size: 1, rate: 1, period: day})
	p.failOpen = true
	s := setup{faults: &faults{}}
	s.serve(t, func(ctx context.Context, svc *service) {
		svc.policies = must(parse(file{policies: []policy{p}}.yaml()))
		start := func() answer { return svc.send(ctx, requestTo("/a", 0), answer{}) }
		inStore := start()
		s.faults.health.Store(down)
		svc.send(ctx, call{stage: late, response: &response{status: 401}, ended: true}, start())
		svc.send(ctx, call{stage: late, response: &response{status: 200}, ended: true}, inStore)
		if start().allowed {
			t.Error("a second guess has passed a limit of one")
		}
	})
}
