//go:build slow

package redisstore_test

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// TestBucketCache_IsExact has several processes with a cache each share a bucket. The time is that of a bubble, also
// for the real Redis. Messages take a while, replies get lost, limits change, and the clock of Redis is set. Whatever
// was admitted must be what a bucket without a cache would have admitted, and what was charged for nothing must be
// little.
func TestBucketCache_IsExact(t *testing.T) {
	server := labtest.NewServer(t, lab.Config{})
	sha, err := server.Client().ScriptLoad(t.Context(), storetest.ClockInArgument+scripts.Decide()).Result()
	if err != nil {
		t.Fatal(err)
	}
	all, fromMemory := 0, 0
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			s := &shared{
				T: t, sha: sha, key: fmt.Sprint("exact:", seed),
				plan: rand.New(rand.NewPCG(seed, 15)), random: rand.New(rand.NewPCG(seed, 14)),
			}
			var err error
			if s.redis, err = net.Dial("tcp", server.Addr()); err != nil {
				t.Fatal(err)
			}
			defer s.redis.Close()
			s.replies = bufio.NewReader(s.redis)
			for range 3 {
				s.use()
				all, fromMemory = all+len(s.admitted), fromMemory+s.fromMemory
				if s.check(); t.Failed() {
					t.Fatalf("seed %d, limit %v of a %v", seed, s.limit, s.limit.Algorithm)
				}
			}
		})
	}
	if fromMemory < all/4 {
		t.Errorf("%d of %d requests were admitted from memory: this test tests little", fromMemory, all)
	}
}

// shared is a bucket that several processes share.
type shared struct {
	*testing.T
	redis   net.Conn
	replies *bufio.Reader
	sha     string
	key     string
	// plan draws the limits, the clock and the processes. No goroutine shares it, so a seed always gives the same.
	plan *rand.Rand

	mu         sync.Mutex
	random     *rand.Rand
	limit      limit.Limit
	clockIsSet time.Duration     // how far the clock of Redis is ahead
	want       limit.State       // of a bucket without a cache
	log        []limit.Admission // of a sliding window
	admitted   []limit.Admission
	fromMemory int
	wasted     int64 // tokens in replies that got lost, and given back too late
}

func (s *shared) intN(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.random.IntN(n)
}

// decide runs the script as at a time. The client of Redis cannot do it, because parts of it live outside of the
// bubble.
func (s *shared) decide(now int64, charges ...limit.Charge) (reply string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	args := []string{"EVALSHA", s.sha, strconv.Itoa(len(charges))}
	var packed []byte
	for _, c := range charges {
		args, packed = append(args, c.Key), scripts.AppendRequest(packed, []limit.Charge{c}, false)
	}
	args = append(args, string(packed), strconv.FormatInt(now, 10))
	command := fmt.Sprintf("*%d\r\n", len(args))
	for _, a := range args {
		command += fmt.Sprintf("$%d\r\n%s\r\n", len(a), a)
	}
	_, err := s.redis.Write([]byte(command))
	size := 0
	if err == nil {
		_, err = fmt.Fscanf(s.replies, "$%d\r\n", &size)
	}
	text := make([]byte, size+2)
	if _, readErr := io.ReadFull(s.replies, text); err != nil || readErr != nil {
		s.Errorf("Redis: %v, %v", err, readErr)
	}
	return string(text[:size])
}

func (s *shared) now() int64 { return time.Now().Add(s.clockIsSet).UnixMicro() }

func (s *shared) admit(cost int64, fromMemory int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.admitted = append(s.admitted, limit.Admission{At: s.now(), Tokens: cost})
	s.fromMemory += fromMemory
}

func (s *shared) waste(tokens int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wasted += tokens
}

// use changes the limit or the clock, and has some processes send requests for two seconds.
func (s *shared) use() {
	s.admitted, s.fromMemory = nil, 0
	now, old := s.now(), s.limit
	s.log = slices.DeleteFunc(s.log, func(a limit.Admission) bool { // Redis has forgotten it, unless that was just now
		isOver := a.At+s.limit.Period <= now
		if isOver && a.At+s.limit.Period > now-500_000 {
			s.wasted += a.Tokens
		}
		return isOver
	})
	if s.limit.Capacity == 0 || s.plan.IntN(2) == 0 {
		tokens, period := 50+int64(s.plan.IntN(3000)), time.Duration(1+s.plan.IntN(40))*100*time.Millisecond
		s.limit = []limit.Limit{
			limit.NewTokenBucket(tokens*limit.Micro, limit.Rate{Micro: (1 + tokens/2) * limit.Micro, Period: period.Microseconds()}),
			limit.NewSlidingWindow(tokens, period),
			limit.NewFixedWindow(tokens, period),
		}[s.plan.IntN(3)]
	} else {
		s.clockIsSet += time.Duration(s.plan.IntN(4000)-2000) * time.Millisecond
	}
	if old.Algorithm == limit.TokenBucket {
		// A new rate or clock applies from the last charge on, which can be long ago in a bucket that is in debt. This
		// charge makes that moment the same in Redis and in the reference.
		s.decide(now, limit.Charge{Op: limit.Spend, Key: s.key, Limits: []limit.Limit{old}, Cost: 1, Charging: limit.Always})
		s.want = old.Charge(s.want, now, 1)
		s.want.Level += s.limit.Capacity - old.Capacity // What was spent stays spent.
		s.wasted += lostByPrefetching(old)
	}
	if old.Algorithm == limit.FixedWindow && s.limit != old { // Redis may not have seen the end of the old window.
		s.wasted += old.Capacity
	}
	now = s.now()
	if old.Algorithm != s.limit.Algorithm { // such a bucket begins anew
		s.want, s.log, s.wasted = limit.State{}, nil, 0
	}
	s.want = s.limit.Advance(s.want, now)
	for i := range s.log {
		s.log[i].At = min(s.log[i].At, now)
	}
	var requests sync.WaitGroup
	for range 1 + s.plan.IntN(3) {
		p := &process{shared: s}
		p.cache = redisstore.NewBucketCache(8, func(unused limit.Charge) { requests.Go(func() { p.send(unused) }) })
		gap := 1 + s.plan.IntN(10_000)
		requests.Go(func() {
			for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
				requests.Go(p.request)
				time.Sleep(time.Duration(s.intN(2*gap)) * time.Microsecond)
				if s.intN(300) == 0 {
					time.Sleep(150 * time.Millisecond)
				}
			}
			time.Sleep(2 * limit.AheadTime) // What is left is given back meanwhile.
		})
	}
	requests.Wait()
}

// process is one of them.
type process struct {
	*shared
	cache *redisstore.BucketCache

	learning sync.Mutex
	ahead    int64 // the most that was charged in advance
	lost     int   // replies
}

func (p *process) request() {
	charges := []limit.Charge{{Op: limit.Spend, Key: p.key, Limits: []limit.Limit{p.limit}, Cost: 1 + int64(p.intN(8)/7)}}
	if p.intN(300) == 0 { // a bucket that is nearly full is drained
		charges[0].Cost = max(1, p.limit.Tokens()-int64(p.intN(40)))
	}
	results := make([]limit.Result, 1)
	if redisstore.Answer(p.cache, charges, results, true) {
		if results[0].Allowed {
			p.admit(charges[0].Cost, 1)
		}
		return
	}
	for _, refund := range redisstore.Ahead(p.cache, charges) {
		charges = slices.Insert(charges, 0, refund.Charges[0])
	}
	p.send(charges...)
}

// send has Redis decide about requests of one charge each, as a connection worker does.
func (p *process) send(charges ...limit.Charge) {
	p.learning.Lock()
	asked, lost, results := redisstore.Question(p.cache), p.lost, make([]limit.Result, 1)
	p.learning.Unlock()
	time.Sleep(time.Duration(p.intN(1000)) * time.Microsecond)
	now := p.now()
	reply := p.decide(now, charges...)
	isLost := p.intN(500) == 0
	for _, c := range charges {
		reply, _ = scripts.ReadResults(reply, []limit.Charge{c}, results)
		switch r := results[0]; {
		case c.Cost < 0 && p.limit.Algorithm == limit.TokenBucket: // may take nothing back
			p.waste(-c.Cost)
		case c.Cost < 0 || !r.Allowed:
		case isLost:
			p.waste(c.Cost + r.Ahead)
		default:
			p.admit(c.Cost, 0)
		}
	}
	if !isLost {
		time.Sleep(time.Duration(p.intN(1000)) * time.Microsecond)
	}
	p.learning.Lock()
	defer p.learning.Unlock()
	switch {
	case isLost:
		p.waste(p.ahead) // what is left is forgotten, too
		p.lost++
		redisstore.ForgetAll(p.cache)
	case p.lost != lost: // so this reply is no longer believed
		p.waste(results[0].Ahead)
	default:
		p.ahead = max(p.ahead, results[0].Ahead)
		redisstore.Learn(p.cache, charges[len(charges)-1:], results, failure.Route{}, asked)
	}
}

// check holds what was admitted, and what is left, against a bucket that is charged for each request when it is
// admitted.
func (s *shared) check() {
	slices.SortStableFunc(s.admitted, func(a, b limit.Admission) int { return cmp.Compare(a.At, b.At) })
	for _, a := range s.admitted {
		var wait int64
		if s.limit.Algorithm == limit.SlidingWindow {
			s.log = append(s.log, a)
			wait = max(0, s.inWindow(a.At, 0)-s.limit.Capacity)
		} else {
			s.want = s.limit.Advance(s.want, a.At)
			wait = s.limit.Wait(s.want, a.At, a.Tokens)
			s.want = s.limit.Charge(s.want, a.At, a.Tokens)
		}
		if wait != 0 {
			s.Errorf("a request was admitted that a bucket without a cache denies (%d too much)", wait)
			return
		}
	}
	now, results := s.now(), make([]limit.Result, 1)
	if s.limit.Algorithm != limit.SlidingWindow {
		s.want = s.limit.Advance(s.want, now)
	}
	peek := limit.Charge{Op: limit.Spend, Key: s.key, Limits: []limit.Limit{s.limit}}
	scripts.ReadResults(s.decide(now, peek), []limit.Charge{peek}, results)
	want, mayMiss := int64(0), s.wasted
	switch s.limit.Algorithm {
	case limit.SlidingWindow: // a token may come back later, by a twentieth of the window
		want = s.limit.Capacity - s.inWindow(now, s.limit.Period/20+2*limit.AheadTime.Microseconds())
	case limit.TokenBucket:
		mayMiss += lostByPrefetching(s.limit)
		fallthrough
	case limit.FixedWindow, limit.Running, limit.Sum:
		want = s.limit.Report(s.want, now, 0).Remaining
	}
	if missing := want - results[0].Remaining; missing > mayMiss {
		s.Errorf("%d tokens are left, want %d and at most %d less", results[0].Remaining, want, mayMiss)
	}
}

// lostByPrefetching is the most that a token bucket lacks after prefetches: what it regains in 100 ms.
func lostByPrefetching(l limit.Limit) int64 { return 2 + l.Refill*100_000/l.Period/limit.Micro }

// inWindow is how many tokens the log has in the window that ends at a time, and in a part of the time before.
func (s *shared) inWindow(now, before int64) (tokens int64) {
	for _, a := range s.log {
		if a.At+s.limit.Period+before > now {
			tokens += a.Tokens
		}
	}
	return tokens
}
