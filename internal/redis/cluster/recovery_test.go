package cluster

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// nodeFaults break one node. The fakes and its index are for those that need an address.
var nodeFaults = map[string]func(f *fakes, i int, node *memredis.Server){
	"killed":                    func(_ *fakes, _ int, n *memredis.Server) { n.Kill() },
	"frozen":                    func(_ *fakes, _ int, n *memredis.Server) { n.Freeze() },
	"slow":                      func(_ *fakes, _ int, n *memredis.Server) { n.Delay(3 * time.Second) },
	"hangs up":                  says(labtest.HangUp),
	"speaks no Redis":           says("HTTP/1.1 400 Bad Request\r\n\r\n"),
	"has another password":      says("-NOAUTH Authentication required.\r\n"),
	"loads its data":            says("-LOADING Redis is loading the dataset in memory\r\n"),
	"is read-only":              failsScripts("READONLY You can't write against a read only replica."),
	"is out of memory":          failsScripts("OOM command not allowed when used memory > 'maxmemory'."),
	"says that all is down":     failsScripts("CLUSTERDOWN The cluster is down"),
	"says to try again":         failsScripts("TRYAGAIN Multiple keys request during rehashing of slot"),
	"redirects to nowhere":      failsScripts("MOVED 1 192.0.2.200:6379"),
	"redirects to itself":       func(f *fakes, i int, n *memredis.Server) { f.answer(i, sends("MOVED", n.Addr())) },
	"asks itself":               func(f *fakes, i int, n *memredis.Server) { f.answer(i, sends("ASK", n.Addr())) },
	"is removed":                func(_ *fakes, i int, n *memredis.Server) { alone(n, fmt.Sprint("node", i), "") },
	"has lost its nodes.conf":   func(_ *fakes, i int, n *memredis.Server) { alone(n, fmt.Sprint("empty", i), "") },
	"is another Cluster's node": func(_ *fakes, i int, n *memredis.Server) { alone(n, fmt.Sprint("other", i), "0-16383") },
}

func says(reply string) func(*fakes, int, *memredis.Server) {
	return func(_ *fakes, _ int, n *memredis.Server) { n.Say(func([]string) string { return reply }) }
}

func failsScripts(text string) func(*fakes, int, *memredis.Server) {
	return func(f *fakes, i int, _ *memredis.Server) { f.answer(i, fails(text)) }
}

// repair ends every fault of nodeFaults.
func (f *fakes) repair() {
	for i, n := range f.nodes {
		f.answer(i, nil)
		n.Say(f.as(i))
		n.Delay(0)
		n.Thaw()
		n.Refuse()
		n.Accept()
	}
}

// trickle sends a call to each node ten times per second, until stop is called.
func (r *rig) trickle(f *fakes) (stop func()) {
	var calls []*failure.Call
	var keys []string
	for i := range f.nodes {
		keys = append(keys, f.key(i, 0))
	}
	done := make(chan struct{})
	var sending sync.WaitGroup
	sending.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(100 * time.Millisecond):
			}
			for _, key := range keys {
				calls = append(calls, r.submit(one(key)))
			}
		}
	})
	return func() {
		close(done)
		sending.Wait()
		for _, c := range calls {
			r.cause(c)
		}
	}
}

// answers tells how some calls for each node end, and which nodes get them.
func (r *rig) answers(f *fakes) (all []string) {
	f.log()
	for i := range 10 * len(f.nodes) {
		all = append(all, fmt.Sprint(r.cause(r.submit(one(f.key(i%len(f.nodes), 1+i)))), f.log()))
	}
	return all
}

func TestStore_AnswersLikeANewOneAfterAFault(t *testing.T) {
	for name, fault := range nodeFaults {
		for _, broken := range []int{1, 3} {
			t.Run(fmt.Sprintf("%s, %d of 3", name, broken), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := startFakes(t, 3)
					cfg := f.config()
					cfg.timing = defaultTiming
					r := run(t, cfg).serving()
					stop := r.trickle(f)
					for i, n := range f.nodes[:broken] {
						fault(f, i, n)
					}
					time.Sleep(cfg.poll + otherClusterTimeout)
					f.repair()
					time.Sleep(cfg.poll + otherClusterTimeout)
					stop()
					got := r.answers(f)
					if diff := cmp.Diff(run(t, cfg).serving().answers(f), got); diff != "" {
						t.Errorf("answers (-new store +old store):\n%s\nstats: %+v", diff, r.Stats())
					}
				})
			})
		}
	}
}
