package server

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Redis logs every command with its connection, so the test needs no clock.
func TestUsage_IsReadInSmallStepsOnAConnectionOfItsOwn(t *testing.T) {
	logAll := lab.Config{RedisLines: []string{"slowlog-log-slower-than 0", "slowlog-max-len 1000000"}}
	for name, deploy := range map[string]func(*testing.T) (url string, nodes []*lab.Node){
		"Standalone": func(t *testing.T) (string, []*lab.Node) {
			server := labtest.NewServer(t, logAll)
			return server.URL(), []*lab.Node{server.Node}
		},
		"Sentinel": func(t *testing.T) (string, []*lab.Node) {
			set := labtest.NewSentinel(t, logAll)
			return set.URL(), set.Data()
		},
		"Cluster": func(t *testing.T) (string, []*lab.Node) {
			set := labtest.NewCluster(t, logAll)
			return set.URL(), set.Data()
		},
	} {
		t.Run(name, func(t *testing.T) {
			url, nodes := deploy(t)
			replica := startReplica(t, url)
			// The keys tell the two apart: reads are for tenants, and checks for users.
			call := func(operation, key string, first, count int) {
				request := apiRequest{Domain: "shop"}
				for i := range count {
					request.Descriptors = append(request.Descriptors, descriptor(key, first+i))
				}
				labtest.Eventually(t, operation, func() bool { return post(t, replica, operation, request, new(any)) != http.StatusServiceUnavailable })
			}
			var callers sync.WaitGroup
			for i := range 32 {
				callers.Go(func() { call("usage", "tenant", 32*i, 32) })
				callers.Go(func() { call("check", "user", i, 1) })
			}
			callers.Wait()

			reads, checks := map[string]int{}, map[string]int{} // keys by connection
			for _, node := range nodes {
				commands, err := node.Client().WithTimeout(labtest.Timeout).SlowLogGet(t.Context(), -1).Result()
				must(t, err)
				for _, c := range commands {
					if c.Args[0] != "evalsha" {
						continue
					}
					keys, _ := strconv.Atoi(c.Args[2])
					if has(c.Args, ":tenant:1") {
						if keys > usage.MaxInFlight {
							t.Errorf("one script reads %d keys", keys)
						}
						reads[node.Name()+c.ClientAddr] += keys
					}
					if has(c.Args, ":user:1") {
						checks[node.Name()+c.ClientAddr] += keys
					}
				}
			}
			if len(reads) == 0 || len(checks) == 0 {
				t.Fatalf("Redis has logged the reads %v and the checks %v", reads, checks)
			}
			for connection := range reads {
				if checks[connection] > 0 {
					t.Errorf("%s has carried both reads and checks", connection)
				}
			}
		})
	}
}

func has(args []string, part string) bool {
	return slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, part) })
}
