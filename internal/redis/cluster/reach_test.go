package cluster

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

func TestReachesMasters_IgnoresOnlyAMasterThatHasFailedForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var flags atomic.Value // of the first master, as the others see it
		flags.Store("master")
		f := &fakes{network: memredis.New(t)}
		for i := range 3 {
			f.nodes = append(f.nodes, f.network.NewServer(labtest.Healthy(func(args []string) string {
				if args[0] == "cluster" && strings.EqualFold(args[1], "nodes") {
					return bulk(strings.Replace(f.topology(i), " master - 0 0 1 ", " "+flags.Load().(string)+" - 0 0 1 ", 1))
				}
				return f.say(i, args)
			})))
		}
		r := run(t, f.config()).serving()
		for _, step := range []struct {
			what string
			do   func()
			want bool
		}{
			{"all is well", func() {}, true},
			{"one master is out of reach", f.nodes[0].Kill, false},
			{"some nodes suspect it", func() { flags.Store("master,fail?") }, false},
			{"the Cluster has marked it", func() { flags.Store("master,fail") }, true},
			{"another is out of reach", f.nodes[1].Kill, false},
		} {
			step.do()
			time.Sleep(4 * time.Second)
			if got := r.ReachesMasters(); got != step.want {
				t.Errorf("%s: got %t", step.what, got)
			}
		}
	})
}
