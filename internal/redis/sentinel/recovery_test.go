package sentinel

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// fakeDeployment has three Sentinels and two data servers. The remaining tokens of an answer are its server's index.
type fakeDeployment struct {
	network
	sentinels, data []*memredis.Server
}

func newFakeDeployment(t *testing.T) *fakeDeployment {
	d := &fakeDeployment{network: newNetwork(t)}
	for range 3 {
		d.sentinels = append(d.sentinels, d.NewServer(nil))
	}
	d.data = []*memredis.Server{d.NewServer(nil), d.NewServer(nil)}
	d.repair(0, 1)
	return d
}

func idOf(s *memredis.Server) string { return fmt.Sprintf("%040x", s.Addr()) }

// repair makes every server work, and the Sentinels name a master.
func (d *fakeDeployment) repair(master, epoch int) {
	for i, s := range d.data {
		s.Say(labtest.Healthy(func([]string) string { return labtest.Decided(1, int64(i), 0) }))
	}
	for _, s := range d.sentinels {
		s.Say(acting(play{id: idOf(s), master: d.data[master].Addr(), epoch: epoch}))
	}
	for _, s := range append(d.sentinels[:3:3], d.data...) {
		s.Delay(0)
		s.Thaw()
		s.Refuse()
		s.Accept()
	}
}

// replica starts a store that follows the Sentinels, and returns a function that makes one request.
func (d *fakeDeployment) replica() (request func() string) {
	cfg := Config{Data: redisconn.Access{Dialer: d.network}}
	for _, s := range d.sentinels {
		cfg.Addresses = append(cfg.Addresses, s.Addr())
	}
	breaker, err := failure.NewBreaker(failure.BreakerConfig{})
	must(d.t, err)
	store := redisstore.New(d.watch(cfg).Watcher, breaker, redisstore.Config{NoCache: true})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { store.Run(ctx) })
	running.Go(func() { breaker.Run(ctx) })
	d.t.Cleanup(func() { cancel(); running.Wait() })
	bucket := limit.Bucket{
		Key: "rl:v1:a", Endpoint: &limit.Endpoint{Domain: "test", ID: "test", FailMode: limit.FailClosed},
		Limits: []limit.Limit{limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: limit.Micro, Period: limit.MaxPeriod})},
	}
	return func() string {
		permit, cause := breaker.Allow()
		if cause != failure.CauseNone {
			return cause.String()
		}
		call := failure.NewCall([]limit.Charge{bucket.Spend(1, 1, limit.Always)}, time.Now().Add(failure.DefaultBudget))
		store.Submit(call)
		select {
		case <-call.Done():
			cause = call.Cause()
		case <-time.After(failure.DefaultBudget):
			cause = failure.CauseDeadline
		}
		if breaker.Done(permit, cause); cause != failure.CauseNone {
			return cause.String()
		}
		return fmt.Sprint("decided by server ", call.Results[0].Remaining)
	}
}

func TestStore_AnswersLikeANewOneAfterAFault(t *testing.T) {
	says := func(reply string) func(*memredis.Server) {
		return func(s *memredis.Server) { s.Say(func([]string) string { return reply }) }
	}
	faults := map[string]func(*memredis.Server){
		"killed":           (*memredis.Server).Kill,
		"frozen":           (*memredis.Server).Freeze,
		"slow":             func(s *memredis.Server) { s.Delay(3 * time.Second) },
		"hang up":          says(labtest.HangUp),
		"speak no Redis":   says("HTTP/1.1 400 Bad Request\r\n\r\n"),
		"refuse the login": says("-NOAUTH Authentication required.\r\n"),
		"know no master":   says("-ERR No such master with that name\r\n"),
		"are read-only":    says("-READONLY You can't write against a read only replica.\r\n"),
		"name a dead master": func(s *memredis.Server) {
			s.Say(acting(play{id: idOf(s), master: "192.0.2.200:6379", epoch: 9}))
		},
	}
	for name, fault := range faults {
		for outcome, c := range map[string]struct{ sentinels, master, epoch int }{
			"no failover": {3, 0, 1}, "a failover": {1, 1, 2}, "a failover that no Sentinel announces": {3, 1, 2},
			"rebuilt Sentinels": {3, 1, 0},
		} {
			t.Run(name+", "+outcome, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := newFakeDeployment(t)
					old := d.replica()
					trickle := func(request func() string, length time.Duration) (answers []string) {
						for range length / (100 * time.Millisecond) {
							time.Sleep(100 * time.Millisecond)
							answers = append(answers, request())
						}
						return answers
					}
					trickle(old, 2*time.Second)
					for _, s := range append(d.sentinels[:c.sentinels:c.sentinels], d.data[0]) {
						fault(s)
					}
					if during := trickle(old, 15*time.Second); during[len(during)-1] == "decided by server 0" {
						t.Fatal("the fault has no effect")
					}
					d.repair(c.master, c.epoch)
					trickle(old, 15*time.Second)
					got := trickle(old, time.Second)
					if diff := cmp.Diff(trickle(d.replica(), 3*time.Second)[20:], got); diff != "" {
						t.Errorf("answers (-new store +old store):\n%s", diff)
					}
				})
			})
		}
	}
}
