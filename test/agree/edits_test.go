package agree_test

import (
	"flag"
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/preview"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/draw"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

var pairCount = flag.Uint64("pairs", 8, "the number of pairs of policy sets, each of which is an edit and its revert")

// pairsInOneEnvoy have twelve listeners each.
const pairsInOneEnvoy = 4

// mostPairs bounds the search for an edit whose order matters. The first eight pairs of a new seed can lack one.
const mostPairs = 120

// version is one policy set of a pair, as the service has it. Its requests are counted twice, in two domains.
type version struct {
	// settled has a proxy that was generated for this version.
	settled *trial
	// own and other share their domain, as proxies do in the middle of a rollout. The second was generated for the other
	// version.
	own, other *trial
	// passesSettled and passesMixed tell for each request whether it has reached the backend.
	passesSettled, passesMixed []bool
}

type pair struct {
	seed uint64
	send generate.Send
	a, b *version
}

// On the printed way, a request passes if both versions allow it, and is denied if both deny it.
func TestEdits(t *testing.T) {
	if testing.Short() {
		t.Skip("needs Envoy and Redis")
	}
	total := tally{}
	showsNothing := func() bool { return *pairCount >= 8 && total[otherOrderHarms] == 0 }
	for first, end := *firstSeed, *firstSeed+*pairCount; first < end; first += pairsInOneEnvoy {
		t.Run(fmt.Sprint(first), func(t *testing.T) {
			s := newStack(t, total)
			var pairs []pair
			for seed := first; seed < min(first+pairsInOneEnvoy, end); seed++ {
				a, b := draw.Pair(t, seed)
				for _, send := range []generate.Send{generate.SendAll, generate.SendMatching} {
					name := fmt.Sprint(send, "-", seed)
					pairs = append(pairs, pair{seed, send, s.newVersion(t, name+"a", a, b, send), s.newVersion(t, name+"b", b, a, send)})
				}
			}
			s.playPairs(t, pairs)
			for _, p := range pairs {
				p.judge(t, p.a, p.b)
				p.judge(t, p.b, p.a)
			}
		})
		if first+pairsInOneEnvoy >= end && showsNothing() && end-*firstSeed < mostPairs {
			end = first + 2*pairsInOneEnvoy
		}
	}
	if total.log(t); showsNothing() {
		t.Error("no other order would have done harm, so the test shows nothing")
	}
}

const otherOrderHarms = "edits that do harm in the other order"

func (s *stack) newVersion(t *testing.T, name string, own, other *draw.Case, send generate.Send) *version {
	mixed := name + "-mixed"
	v := &version{
		settled: s.prepare(t, own, name, name, send),
		own:     s.prepare(t, own, mixed, mixed, send), other: s.prepare(t, other, name+"-other", mixed, send),
	}
	if v.settled == nil || v.other == nil {
		t.Fatalf("generate rejects a version of %s:\n%v\n%v", name, own, other)
	}
	return v
}

func (s *stack) playPairs(t *testing.T, pairs []pair) {
	var (
		versions []*version
		trials   []*trial
	)
	for _, p := range pairs {
		for _, v := range []*version{p.a, p.b} {
			versions, trials = append(versions, v), append(trials, v.settled, v.own, v.other)
		}
	}
	s.start(t, trials)
	for i := range trials[0].exchanges {
		var sending sync.WaitGroup
		for _, v := range versions {
			passes := func(proxy *trial) bool { return hasPassed(proxy.send(t, v.own.exchanges[i])) }
			proxy := v.other
			if i%3 == 0 {
				proxy = v.own
			}
			sending.Go(func() { v.passesSettled = append(v.passesSettled, passes(v.settled)) })
			sending.Go(func() { v.passesMixed = append(v.passesMixed, passes(proxy)) })
		}
		sending.Wait()
		kit.AwaitEnds(t, s.admin, trials[0].address)
	}
}

// judge checks the state between the two steps of an edit.
func (p pair) judge(t *testing.T, old, next *version) {
	counts, oldFiles := old.own.tally, filepath.Join(old.own.dir, old.own.domain.Name())
	report := preview.Against(policy.Own, []string{oldFiles}, old.other.set, nil, preview.Proxies{Send: p.send})
	order := preview.ServiceAlone // The files can differ only in their spelling.
	if len(report.Orders) > 0 {
		order = report.Orders[0].Order
	}
	counts[fmt.Sprintf("edits with --send %s: %v", p.send, order)]++

	// firstHarm returns the first request to which a state gives another result than both references, or -1.
	firstHarm := func(state, reference, other *version) int {
		for i, passes := range state.passesMixed {
			if passes != reference.passesSettled[i] && passes != other.passesSettled[i] {
				return i
			}
		}
		return -1
	}
	var harmed, otherwise int
	switch order {
	case preview.ServiceAlone: // The old proxies stay, so they must do just what new ones do.
		harmed, otherwise = firstHarm(next, next, next), -1
	case preview.ProxiesFirst:
		harmed, otherwise = firstHarm(old, old, next), firstHarm(next, old, next)
	case preview.ServiceFirst:
		harmed, otherwise = firstHarm(next, old, next), firstHarm(old, old, next)
	case preview.Split:
		return
	}
	if otherwise >= 0 {
		counts[otherOrderHarms]++
	}
	if harmed >= 0 {
		from, to := *old.own.Case, *next.own.Case
		from.Requests, to.Requests = nil, to.Requests[harmed:harmed+1]
		t.Errorf("-seed %d -pairs 1, with --send %s and %q: request %d should pass: %t. The edit from\n%v\nto\n%v",
			p.seed, p.send, order, harmed, next.passesSettled[harmed], &from, &to)
	}
}
