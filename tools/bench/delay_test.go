package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const delayPolicies = `domain: bench
policies:
- {endpoint_id: mail, match: {path: /mail}, token_bucket: {rate: 50/s, burst: 1}, max_delay: 5s, fail_mode: fail_closed}
- {endpoint_id: slow, match: {path: /slow}, per: {job: {query: job}}, token_bucket: {rate: 3/min, burst: 1}, max_delay: 20s,
   fail_mode: fail_closed}
`

// mostPerSecond is the bound for the busiest second at the backend. An ideal pace has 50.
const mostPerSecond = 56

// pacedFleet is two Envoys, each of which calls two replicas.
type pacedFleet struct {
	replicas      []*lab.Service
	admins, edges []string
	pprof         []string
}

func startPacedFleet(b *testing.B) *pacedFleet {
	f := &pacedFleet{admins: kit.Addresses(b, 2), edges: kit.Addresses(b, 2), pprof: kit.Addresses(b, 2)}
	policies, redis := kit.TempFile(b, "policies.yaml", delayPolicies), kit.Redis(b)
	for _, address := range f.pprof {
		f.replicas = append(f.replicas, kit.Service(b, kit.Address(b), policies, redis, "--pprof", address))
	}
	backend := kit.Backend(b, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { kit.NoteArrival(w) }))
	first := "- endpoint: {address: {socket_address: " + kit.SocketAddress(f.replicas[0].GRPC) + "}}"
	second := "\n        - endpoint: {address: {socket_address: " + kit.SocketAddress(f.replicas[1].GRPC) + "}}"
	for i, admin := range f.admins {
		config := kit.Generate(b, kit.Binary(b), policies, f.replicas[0].GRPC, kit.Bootstrap(admin, f.edges[i], backend))
		kit.Envoy(b, admin, strings.Replace(config, first, first+second, 1))
	}
	f.await(b, `cluster\.ratelimit_generated\.membership_healthy`, 4)
	return f
}

// await waits until a statistic of both Envoys adds up to at least n.
func (f *pacedFleet) await(b *testing.B, name string, n int) {
	labtest.Eventually(b, fmt.Sprint(n, " of ", name), func() bool { return f.stat(b, name) >= n })
}

func (f *pacedFleet) stat(b *testing.B, name string) int {
	return kit.Stat(b, f.admins[0], name) + kit.Stat(b, f.admins[1], name)
}

const answered = `cluster\.backend\.ratelimit\.(ok|over_limit)`

// BenchmarkMaxDelay_Pace sends a burst under 50/s, and counts the requests in the backend's busiest second.
func BenchmarkMaxDelay_Pace(b *testing.B) {
	for _, c := range []struct {
		name                 string
		requests, kill, most int
	}{
		{"200", 200, 0, mostPerSecond},
		{"400", 400, 0, mostPerSecond},
		{"200 and a replica dies", 200, 1, mostPerSecond},
		{"4000", 4000, 0, 2 * mostPerSecond}, // Envoy is busy with the denials while the first turns are due.
	} {
		b.Run(c.name, func(b *testing.B) {
			f, done := startPacedFleet(b), make(chan kit.Burst)
			go func() {
				done <- kit.SendBurst(c.requests, func(i int) http.Header {
					reply, _ := kit.Client{URL: "http://" + f.edges[i%2]}.Try(b.Context(), "/mail") // The burst counts a failure.
					return reply.Header
				})
			}()
			for _, replica := range f.replicas[:c.kill] {
				f.await(b, answered, c.requests)
				kit.Check(b, replica.Kill())
			}
			burst := <-done
			b.ReportMetric(float64(len(burst.Arrivals)), "served")
			b.ReportMetric(float64(burst.BusiestSecond()), "busiest-second")
			b.ReportMetric(0, "ns/op")
			if len(burst.Arrivals) < min(c.requests, 251) || burst.BusiestSecond() > c.most {
				b.Errorf("%v, want the whole queue served, and at most %d in a second", burst, c.most)
			}
		})
	}
}

// BenchmarkMaxDelay_Memory compares the heaps before and while 10,000 requests wait.
func BenchmarkMaxDelay_Memory(b *testing.B) {
	const waiting, step = 10_000, 200
	f := startPacedFleet(b)
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	send := func(job int) {
		client := kit.Client{URL: "http://" + f.edges[job%2], HTTP: &http.Client{Transport: transport}}
		_, _ = client.Try(b.Context(), fmt.Sprint("/slow?job=", job)) // The statistics show a failure.
	}
	var service, envoy [2]float64
	for round := range 2 { // The first request of each job takes its token, and the second one has to wait.
		for job := range waiting {
			go send(job)
			if (job+1)%step == 0 {
				f.await(b, answered, round*waiting+job+1)
			}
		}
		service[round], envoy[round] = f.serviceHeap(b), f.envoyHeap(b)
	}
	if n := f.stat(b, `.*fault\.active_faults`); n < waiting {
		b.Fatalf("only %d requests still wait: the machine is too busy", n)
	}
	b.ReportMetric((service[1]-service[0])/waiting, "service-B/request")
	b.ReportMetric((envoy[1]-envoy[0])/waiting, "envoy-B/request")
	b.ReportMetric(0, "ns/op")
}

// serviceHeap returns the live bytes of both replicas.
func (f *pacedFleet) serviceHeap(b *testing.B) (bytes float64) {
	for i, replica := range f.replicas {
		for range 2 { // The second collection empties the pools.
			kit.Page(b, f.pprof[i], "/debug/pprof/heap?gc=1")
		}
		bytes += kit.Metrics(b, replica.Admin).Sum("go_memstats_heap_alloc_bytes")
	}
	return bytes
}

// envoyHeap returns the allocated bytes of both Envoys.
func (f *pacedFleet) envoyHeap(b *testing.B) (bytes float64) {
	for _, admin := range f.admins {
		var memory struct {
			Allocated float64 `json:"allocated,string"`
		}
		kit.Check(b, json.Unmarshal([]byte(kit.Page(b, admin, "/memory")), &memory))
		bytes += memory.Allocated
	}
	return bytes
}
