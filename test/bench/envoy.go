package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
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
	tables := make([]rows, len(parallel))
	err := b.inTurns(ctx, b.withPeers(constant, ours), oneLimit, func(s *subject) error {
		return b.behindEnvoy(ctx, s, func(url string) (err error) {
			for i, n := range parallel {
				if s.name == constant.name { // Once a round is enough.
					err = errors.Join(err, b.requests(ctx, s, url+"/free", n, tables[i].row("no rate limit")))
				}
				err = errors.Join(err, b.requests(ctx, s, url+"/limited", n, tables[i].row(s.name)))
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

// behindEnvoy starts an Envoy that calls s, and passes its URL to measure.
func (b *bench) behindEnvoy(ctx context.Context, s *subject, measure func(url string) error) (err error) {
	addrs, err := lab.FreeAddresses(3)
	if err != nil {
		return err
	}
	replace := []string{}
	for i, addr := range append(addrs, s.addr) {
		_, port, err := net.SplitHostPort(addr)
		if err != nil {
			return err
		}
		replace = append(replace, []string{"EDGE_PORT", "BACKEND_PORT", "ADMIN_PORT", "SERVICE_PORT"}[i], port)
	}
	path := filepath.Join(b.dir, "envoy.yaml")
	if err := os.WriteFile(path, []byte(strings.NewReplacer(replace...).Replace(envoyConfig)), 0o600); err != nil {
		return err
	}
	program, err := lab.EnvoyProgram(ctx)
	if err != nil {
		return err
	}
	envoy, err := lab.StartEnvoy(ctx, lab.EnvoyConfig{Program: program, Config: path, Admin: addrs[2]})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, envoy.Stop()) }()
	return measure("http://" + addrs[0])
}

// requests sends HTTP requests, so many at a time, and adds what they took.
func (b *bench) requests(ctx context.Context, s *subject, url string, parallel int, f figures) error {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: parallel}}
	defer client.CloseIdleConnections()
	get := func(ctx context.Context) error {
		_, err := lab.Get(ctx, client, fmt.Sprintf("%s?tenant=t%d", url, rand.IntN(manyKeys)))
		return err
	}
	opening, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := lab.Await(opening, s.name+" to answer through Envoy", get); err != nil {
		return err
	}
	before, err := cpuTimes(s)
	if err != nil {
		return err
	}
	var count, succeeded, took atomic.Int64
	began := time.Now()
	var wg sync.WaitGroup
	for range parallel {
		wg.Go(func() {
			for ctx.Err() == nil && time.Since(began) < b.duration {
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
	after, err := cpuTimes(s)
	if err = errors.Join(ctx.Err(), err); err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	f.add(mean, float64(took.Load())/n/1e3)
	f.add(perSecond, n/seconds)
	if strings.HasSuffix(url, "/free") {
		return nil
	}
	f.add(decided, 100*float64(succeeded.Load())/n)
	for i, column := range []string{serviceCPU, redisCPU}[:len(after)] {
		f.add(column, float64((after[i]-before[i]).Microseconds())/n)
	}
	return nil
}

func cpuTimes(s *subject) ([]time.Duration, error) {
	var list []time.Duration
	for _, pid := range s.pids() {
		_, used, err := load.ProcessTime(pid)
		if err != nil {
			return nil, err
		}
		list = append(list, used)
	}
	return list, nil
}
