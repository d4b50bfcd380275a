//go:build wide

package upgrade_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// fleet is an Envoy with the configuration of a release, and three replicas. Each replica has an address of its own,
// as behind a headless Service.
type fleet struct {
	kit.Client
	admin    string // of Envoy
	policies *workload
	replicas []server
}

const fleetPolicies = `domain: shop
policies:
- {endpoint_id: open, match: {path: /open}, per: {user: {query: user}}, sliding_window: {limit: 1000000, window: 1d}, fail_mode: fail_open}
- {endpoint_id: small, match: {path: /small}, per: {user: {query: user}}, sliding_window: {limit: 5, window: 1d}, fail_mode: fail_open}
- {endpoint_id: closed, match: {path: /closed}, per: {user: {query: user}}, sliding_window: {limit: 1000, window: 1d}, fail_mode: fail_closed}
- {endpoint_id: budget, match: {path: /budget}, per: {user: {query: user}}, cost: {response_header: x-tokens, estimate: 100},
   sliding_window: {limit: 1000, window: 1h}, fail_mode: fail_closed}
overrides: [{when: {user: banned}, always: deny}]`

var serviceEndpoint = regexp.MustCompile(`(?m)^ +- endpoint: \{address: \{socket_address: \{address: "127.0.0.1", port_value: 1\}\}\}\n`)

// startFleet runs a replica for each of the programs, with the Redis at the same index.
func (r release) startFleet(t *testing.T, programs [3]string, redis [3]*labtest.Server) *fleet {
	edge, keys := kit.Address(t), t.TempDir()
	f := &fleet{Client: kit.Client{URL: "http://" + edge}, admin: kit.Address(t), policies: &workload{dir: t.TempDir()}}
	kit.Write(t, filepath.Join(f.policies.dir, "policies.yaml"), fleetPolicies)
	kit.Issuer(t, keys)
	config := kit.Generate(t, r.program, f.policies.dir, "127.0.0.1:1",
		bootstrapFor(t, f.admin, edge, kit.Backend(t, http.HandlerFunc(answerAsTold)), keys))
	endpoint, endpoints := serviceEndpoint.FindString(config), ""
	if endpoint == "" {
		t.Fatalf("found no endpoint of the service in:\n%s", config)
	}
	for i, program := range programs {
		s := startServer(t, program, "", redis[i].URL(), []*workload{f.policies}, "--drain-delay", "5s") // the default
		t.Cleanup(func() { _ = s.Kill() })
		f.replicas = append(f.replicas, s)
		endpoints += strings.Replace(endpoint, "port_value: 1", "port_value: "+kit.Port(s.GRPC), 1)
	}
	kit.Envoy(t, f.admin, strings.Replace(config, endpoint, endpoints, 1))
	for _, s := range f.replicas {
		awaitHealth(t, f.admin, s.GRPC, "healthy")
	}
	return f
}

// count sends a request several times, and returns how often it got a status.
func (f *fleet) count(t *testing.T, status, requests int, path string) (n int) {
	for range requests {
		if f.Send(t, path).Status == status {
			n++
		}
	}
	return n
}

// calls returns how many calls Envoy has made to a replica.
func (f *fleet) calls(t *testing.T, replica int) (n int) {
	_, rest, _ := strings.Cut(kit.Page(t, f.admin, "/clusters"), f.replicas[replica].GRPC+"::rq_total::")
	_, err := fmt.Sscan(rest, &n)
	kit.Check(t, err)
	return n
}

const (
	degraded = "/degraded_active_hc"
	// outage is how long Redis is down. It is more than a hundredth of the budget's window, and far less than a sixteenth.
	outage = 40 * time.Second
)

func TestComparison_RedisIsDownAndComesBack(t *testing.T) {
	forComparedReleases(t, func(t *testing.T, r release) {
		redis := kit.Redis(t)
		f := r.startFleet(t, [3]string{r.program, thisBuild(t), thisBuild(t)}, [3]*labtest.Server{redis, redis, redis})
		upgraded := f.replicas[2]
		f.Want(t, "200 999, 200 998", "/closed?user=ann")
		budget := map[string]any{"domain": "shop", "request": map[string]string{"method": "GET", "url": "/budget?user=ann"}}
		var verdict struct{ Receipt string }
		_, body := upgraded.call(t, "check", budget)
		kit.Check(t, json.Unmarshal(body, &verdict))

		kit.Check(t, redis.Client().Save(t.Context()).Err())
		redis.Kill()
		awaitHealth(t, f.admin, f.replicas[1].GRPC, degraded)
		awaitHealth(t, f.admin, upgraded.GRPC, degraded)
		if status, _ := upgraded.call(t, "finish", map[string]any{"domain": "shop", "receipt": verdict.Receipt, "status": 200, "usage": 900}); status != http.StatusAccepted {
			t.Fatalf("the report gets %d while Redis is down, want 202", status)
		}
		time.Sleep(outage) // The age of the report is the subject.
		r.compareFailModes(t, f)

		redis.Restart()
		for _, s := range f.replicas {
			labtest.Eventually(t, "a replica to use Redis again", func() bool {
				status, _ := s.call(t, "check", map[string]any{"domain": "shop", "request": map[string]string{"method": "GET", "url": "/closed?user=bob"}})
				return status == http.StatusOK
			})
		}
		f.Want(t, "200 997", "/closed?user=ann")
		var left string
		if !becomesTrue(func() bool {
			left = upgraded.usage(t, budget)
			return strings.Contains(left, ": 100 left")
		}) {
			r.differs(t, "after an outage of 40 s, an hourly budget of 1,000 has lost a report of 900\n%s", left)
		}
	})
}

// becomesTrue is labtest.Eventually for a condition whose failure is a difference.
func becomesTrue(condition func() bool) bool {
	for end := time.Now().Add(labtest.Timeout); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if condition() {
			return true
		}
	}
	return false
}

// compareFailModes is for a fleet without Redis, whose first replica is the release.
func (r release) compareFailModes(t *testing.T, f *fleet) {
	if n := f.count(t, http.StatusServiceUnavailable, 30, "/closed?user=ann"); n != 30 {
		r.differs(t, "while Redis is down, %d of 30 fail-closed requests get 503", n)
	}
	if n := f.count(t, http.StatusOK, 60, "/small?user=ann"); n < 5 || n > 5*len(f.replicas) {
		r.differs(t, "while Redis is down, %d requests pass a fail-open limit of 5 in three replicas", n)
	}
	if n := f.count(t, http.StatusTooManyRequests, 30, "/open?user=banned"); n != 30 {
		r.differs(t, "while Redis is down, the denylist stops %d of 30 requests", n)
	}
	before := f.calls(t, 0)
	if n := f.count(t, http.StatusOK, 90, "/open?user=ann"); n != 90 {
		r.differs(t, "while Redis is down, %d of 90 fail-open requests pass", n)
	}
	// Envoy picks at random, so a replica that shares the calls with two others gets about 30.
	if n := f.calls(t, 0) - before; n > 70 {
		r.differs(t, "while Redis is down, the old replica gets nearly all calls\n%d of 90", n)
	}
}

func TestComparison_EnvoyAvoidsAReplicaWithoutRedis(t *testing.T) {
	forComparedReleases(t, func(t *testing.T, r release) {
		shared, lost := kit.Redis(t), kit.Redis(t)
		f := r.startFleet(t, [3]string{r.program, thisBuild(t), thisBuild(t)}, [3]*labtest.Server{shared, shared, lost})
		lost.Kill()
		awaitHealth(t, f.admin, f.replicas[2].GRPC, degraded)
		// Envoy's worker hears of a new health a moment after its admin port does.
		if !becomesTrue(func() bool {
			return f.count(t, http.StatusOK, 60, "/closed?user="+fmt.Sprint(time.Now().UnixNano())) == 60
		}) {
			r.differs(t, "fail-closed requests go on reaching the replica that lacks Redis")
		}
	})
}

// A denylisted client passes only if a call fails, because Envoy does not know the list.
func TestComparison_AReplicaDrainsWithoutAFailedCall(t *testing.T) {
	forComparedReleases(t, func(t *testing.T, r release) {
		for _, state := range []string{"up", "down"} {
			// A busy machine can keep Envoy from checking the replica in time. A fault makes every attempt fail.
			const attempts = 3
			var passed []int
			for len(passed) < attempts && !slices.Contains(passed, 0) {
				passed = append(passed, r.drain(t, state == "down"))
			}
			if !slices.Contains(passed, 0) {
				r.differs(t, "a replica drains while Redis is %s, and calls fail\ndenylisted requests that passed in each attempt: %v", state, passed)
			}
		}
	})
}

// drain stops a replica under traffic, and returns how many calls have failed.
func (r release) drain(t *testing.T, isRedisDown bool) (failed int) {
	redis := kit.Redis(t)
	f := r.startFleet(t, [3]string{thisBuild(t), thisBuild(t), thisBuild(t)}, [3]*labtest.Server{redis, redis, redis})
	if isRedisDown {
		redis.Kill()
		for _, s := range f.replicas {
			awaitHealth(t, f.admin, s.GRPC, degraded)
		}
	}
	leaving := f.replicas[2]
	kit.Check(t, leaving.Signal(syscall.SIGTERM))
	labtest.Eventually(t, "Envoy to notice that the replica is gone", func() bool {
		isGone := leaving.Exited() != nil &&
			regexp.MustCompile(leaving.GRPC+`::health_flags::.*failed_active_hc`).MatchString(kit.Page(t, f.admin, "/clusters"))
		failed += 5 - f.count(t, http.StatusTooManyRequests, 5, "/open?user=banned")
		return isGone
	})
	return failed
}

// Generating again must not stop a request that the service allows, and that passed while the service was down.
func TestComparison_TheServiceIsDown(t *testing.T) {
	forComparedReleases(t, func(t *testing.T, r release) {
		all := r.writtenWorkloads(t)
		old, latest := startGateway(t, r.program, all), startGateway(t, thisBuild(t), all)
		all = slices.DeleteFunc(all, func(w *workload) bool { return old.listeners[w] == "" })
		play := func(g *gateway, workloads []*workload) map[*workload][]response {
			return inStep(workloads, func(w *workload, step int) response { return g.send(t, w, w.requests[step]) }, func(int) { g.awaitEnds(t) })
		}
		service := startServer(t, thisBuild(t), old.grpc, kit.Redis(t).URL(), all)
		old.awaitService(t)
		whileUp := play(old, all)
		kit.Check(t, service.Kill())
		awaitHealth(t, old.admin, old.grpc, "/failed_active_hc")

		before, now, passed := play(old, all), play(latest, all), 0
		for _, w := range all {
			for step, was := range before[w] {
				is := now[w][step]
				if was.status != http.StatusOK || whileUp[w][step].status != http.StatusOK {
					continue
				}
				if passed++; is.status != http.StatusOK {
					r.differs(t, "%s: while the service is down, new configuration gives %d instead of 200\nin step %d: %+v", w.name, is.status, step, w.requests[step])
					break
				}
			}
		}
		if passed < 50 {
			t.Errorf("only %d requests have passed before, so the test shows little", passed)
		}
	})
}
