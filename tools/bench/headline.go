package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/tools/pages"
)

// This file compares the same rules through Envoy with the tuned peer.

// concurrency is the number of requests at a time under load.
const concurrency = 16

// comparison is the services that are measured in the same rounds. One peer serves for both fail modes, because
// failure_mode_deny changes nothing while the service answers.
type comparison struct {
	peer kind
	ours []kind
}

func comparisons() []comparison {
	// With the default Redis timeout, a pause of the machine would let the fallback limiter answer some requests.
	env := []string{"RATELIMIT_BUDGET=2s"}
	generated := func(name string, rules ruleSet) kind {
		return kind{name: name + ", " + rules.failMode(), rules: rules, envoyVersion: "1.40", env: env}
	}
	peer := func(name string, rules ruleSet, env ...string) kind {
		return kind{name: name + ", peer", peer: true, rules: rules, env: slices.Concat(tunedPeer.env, env)}
	}
	allowed := func(name string, count int) comparison {
		rules := ruleSet{count: count}
		return comparison{peer(name, rules), []kind{
			{name: name + ", drop-in mode", dropIn: true, rules: rules, env: env},
			generated(name, rules),
			generated(name, ruleSet{count: count, failOpen: true}),
		}}
	}
	ten := allowed("10 rules", 10)
	ten.ours = append(ten.ours,
		kind{name: "10 rules, fail_open, default version", rules: ruleSet{count: 10, failOpen: true}, env: env})
	denying := ruleSet{count: 1, denies: true}
	denials := comparison{
		peer("denials", denying, "LOCAL_CACHE_SIZE_IN_BYTES=1048576"), // Both services cache denials.
		[]kind{generated("denials", denying)},
	}
	return []comparison{allowed("1 rule", 1), allowed("3 rules", 3), ten, denials}
}

// headline returns a table of ratios and one of CPU times, and prints the absolute figures.
func (b *bench) headline(ctx context.Context) (string, error) {
	ratios := pages.NewTable("", "total CPU", "throughput", "latency", "total CPU, serial", "latency, serial")
	parts := pages.NewTable("", envoyCPU, serviceCPU, redisCPU, "shares, %")
	var loaded, serial rows
	for _, c := range comparisons() {
		for range 2 * b.rounds {
			if err := b.compare(ctx, c, &loaded, &serial); err != nil {
				return "", err
			}
		}
		peer, serialPeer := loaded.by[c.peer.name], serial.by[c.peer.name]
		for _, k := range c.ours {
			f, serialF := loaded.by[k.name], serial.by[k.name]
			ratios.Row(k.name, f.ratio(peer, totalCPU), f.ratio(peer, perSecond), f.ratio(peer, p50),
				serialF.ratio(serialPeer, totalCPU), serialF.ratio(serialPeer, p50))
			parts.Row(k.name, f.beside(peer, envoyCPU), f.beside(peer, serviceCPU), f.beside(peer, redisCPU), shares(f))
		}
	}
	columns := []string{perSecond, p50, envoyCPU, serviceCPU, redisCPU, totalCPU}
	fmt.Printf("%d at a time:\n\n%s\nSerial:\n\n%s\n", concurrency, loaded.table(columns...), serial.table(columns...))
	return fmt.Sprintf("%s\nCPU time for a request, with the peer's in parentheses:\n\n%s", ratios, parts), nil
}

// shares returns the percentages of Envoy, the service and Redis in the CPU time.
func shares(f figures) string {
	envoy, service, redis := median(f[envoyCPU]), median(f[serviceCPU]), median(f[redisCPU])
	percent := (envoy + service + redis) / 100
	return fmt.Sprintf("%.0f/%.0f/%.0f", envoy/percent, service/percent, redis/percent)
}

// compare adds one round. It starts new processes, because two Envoys with the same configuration can differ by 5 %.
// They take many short turns, so that a change in the machine's speed affects all of them alike.
func (b *bench) compare(ctx context.Context, c comparison, loaded, serial *rows) error {
	const turns = 20
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: concurrency}}
	defer client.CloseIdleConnections()
	prepare := func(s *subject) error {
		starting, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		// The check is repeated, because the service may still be starting, and keys expire at the end of a window.
		check := func(ctx context.Context) error { return s.checkBuckets(ctx, client) }
		if err := lab.Await(starting, "requests to be counted", check); err != nil {
			return err
		}
		return s.sendFor(ctx, client, concurrency, b.duration/2, figures{})
	}
	var loadedTurns, serialTurns rows
	err := b.inTurns(ctx, b.withPeer(c.peer, c.ours...), turns, prepare, func(s *subject) error {
		if err := s.sendFor(ctx, client, concurrency, b.duration/turns, loadedTurns.row(s.name)); err != nil {
			return err
		}
		return s.sendFor(ctx, client, 1, b.duration/turns/3, serialTurns.row(s.name))
	})
	loaded.addMeans(&loadedTurns)
	serial.addMeans(&serialTurns)
	return err
}

// checkBuckets returns an error unless each request of a new client adds the Redis keys of all rules that apply.
func (s *subject) checkBuckets(ctx context.Context, client *http.Client) error {
	const requests = 10
	redis := s.redis.Data().Observer()
	before, err := redis.DBSize(ctx).Result()
	if err != nil {
		return err
	}
	for range requests {
		if err := s.rules.send(ctx, client, s.edge+requestPath, fmt.Sprint("new", rand.Int()), http.StatusOK); err != nil {
			return err
		}
	}
	after, err := redis.DBSize(ctx).Result()
	if want := int64(requests * s.rules.redisKeys(s.dropIn)); err == nil && after-before != want {
		return fmt.Errorf("%d requests have added %d keys to Redis, want %d", requests, after-before, want)
	}
	return err
}

// sendFor sends requests through Envoy, so many at a time, and adds what they took. An unexpected answer is an error.
func (s *subject) sendFor(ctx context.Context, client *http.Client, parallel int, d time.Duration, f figures) error {
	var send sender = s.rules.sendAllowed
	if s.rules.denies {
		send = s.rules.sendDenied
	}
	return s.recordCPU(f, func() (int, error) {
		latencies, errs := make([][]float64, parallel), make([]error, parallel)
		began := time.Now()
		var wg sync.WaitGroup
		for i := range parallel {
			wg.Go(func() {
				for {
					start := time.Now()
					errs[i] = send(ctx, client, s.edge)
					latencies[i] = append(latencies[i], 1e3*time.Since(start).Seconds())
					if errs[i] != nil || time.Since(began) >= d {
						return
					}
				}
			})
		}
		wg.Wait()
		all := slices.Concat(latencies...)
		f.add(perSecond, float64(len(all))/time.Since(began).Seconds())
		f.add(p50, median(all))
		return len(all), errors.Join(errs...)
	})
}
