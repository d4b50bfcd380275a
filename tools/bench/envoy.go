package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/internal/tools/load"
)

// envoyConfig has a backend that answers at once, a path to it without a limit, and one that asks the service. A failed
// question is refused, so that only requests that were really decided are answered 200.
//
//go:embed envoy.yaml
var envoyConfig string

// throughEnvoy measures what a user of Envoy feels, one request at a time and 16 at a time.
func (b *bench) throughEnvoy(ctx context.Context) (string, error) {
	parallel := []int{1, 16}
	tables := newTables(len(parallel), toPeer)
	err := b.inTurns(ctx, b.withPeers(constant, ours), oneLimit, func(s *subject) error {
		at, err := freeAddresses(s)
		if err != nil {
			return err
		}
		return b.withEnvoy(ctx, at.fill(envoyConfig), at, func(*lab.Process) (err error) {
			for i, n := range parallel {
				if s.name == constant.name { // Once a round is enough.
					free := traffic{parallel: n, send: sendTo("http://" + at.edge + "/free")}
					err = errors.Join(err, free.measure(ctx, b.duration, tables[i].row("no rate limit")))
				}
				limited := traffic{parallel: n, send: sendTo("http://" + at.edge + "/limited"), processes: s.processes()}
				err = errors.Join(err, limited.measure(ctx, b.duration, tables[i].row(s.name)))
			}
			return err
		})
	})
	if err != nil {
		return "", err
	}
	var texts []string
	for i, n := range parallel {
		texts = append(texts, fmt.Sprintf("%s, %d at a time:\n\n%s", oneLimit.name, n,
			tables[i].table(mean, perSecond, serviceCPU, redisCPU, decided)))
	}
	return strings.Join(texts, "\n"), nil
}

// sendTo returns a traffic.send that has the key in the query.
func sendTo(url string) func(context.Context, *http.Client) error {
	return func(ctx context.Context, client *http.Client) error {
		_, err := lab.Get(ctx, client, fmt.Sprintf("%s?tenant=t%d", url, rand.IntN(manyKeys)))
		return err
	}
}

// addresses are those in a configuration of Envoy, all of 127.0.0.1.
type addresses struct{ edge, backend, admin, service string }

func freeAddresses(s *subject) (addresses, error) {
	addrs, err := lab.FreeAddresses(3)
	if err != nil {
		return addresses{}, err
	}
	return addresses{edge: addrs[0], backend: addrs[1], admin: addrs[2], service: s.addr}, nil
}

// fill puts the ports into a configuration.
func (a addresses) fill(config string) string {
	port := func(addr string) string { return strings.TrimPrefix(addr, "127.0.0.1:") }
	return strings.NewReplacer(
		"EDGE_PORT", port(a.edge), "BACKEND_PORT", port(a.backend),
		"ADMIN_PORT", port(a.admin), "SERVICE_PORT", port(a.service),
	).Replace(config)
}

// withEnvoy runs an Envoy while it calls measure.
func (b *bench) withEnvoy(ctx context.Context, config string, at addresses, measure func(*lab.Process) error) error {
	path := filepath.Join(b.dir, "envoy.yaml")
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		return err
	}
	program, err := lab.EnvoyProgram(ctx)
	if err != nil {
		return err
	}
	envoy, err := lab.StartEnvoy(ctx, lab.EnvoyConfig{Program: program, Config: path, Admin: at.admin})
	if err != nil {
		return err
	}
	return errors.Join(measure(envoy), envoy.Stop())
}

// traffic is HTTP requests, so many at a time.
type traffic struct {
	parallel int
	// send returns an error unless the request was decided and allowed.
	send func(context.Context, *http.Client) error
	// processes is empty if no service decides the requests.
	processes []process
}

// measure sends the requests for a while, and adds what they took.
func (t traffic) measure(ctx context.Context, duration time.Duration, f figures) error {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: t.parallel}}
	defer client.CloseIdleConnections()
	get := func(ctx context.Context) error { return t.send(ctx, client) }
	opening, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := lab.Await(opening, "an answer through Envoy", get); err != nil {
		return err
	}
	before, err := cpuTimes(t.processes)
	if err != nil {
		return err
	}
	var count, succeeded, took atomic.Int64
	began := time.Now()
	var wg sync.WaitGroup
	for range t.parallel {
		wg.Go(func() {
			for ctx.Err() == nil && time.Since(began) < duration {
				start := time.Now()
				if get(ctx) == nil {
					succeeded.Add(1)
				}
				took.Add(int64(time.Since(start)))
				count.Add(1)
			}
		})
	}
	wg.Wait()
	seconds, n := time.Since(began).Seconds(), float64(count.Load())
	after, err := cpuTimes(t.processes)
	if err = errors.Join(ctx.Err(), err); err != nil {
		return err
	}
	f.add(mean, float64(took.Load())/n/1e3)
	f.add(perSecond, n/seconds)
	if len(t.processes) > 0 {
		f.add(decided, 100*float64(succeeded.Load())/n)
	}
	total := 0.0
	for column := range after {
		each := float64((after[column] - before[column]).Microseconds()) / n
		f.add(column, each)
		total += each
	}
	f.add(totalCPU, total)
	return nil
}

// cpuTimes returns what the processes have used so far, by their columns.
func cpuTimes(processes []process) (map[string]time.Duration, error) {
	times := map[string]time.Duration{}
	for _, p := range processes {
		_, used, err := load.ProcessTime(p.pid)
		if err != nil {
			return nil, err
		}
		times[p.column] = used
	}
	return times, nil
}
