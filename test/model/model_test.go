package model

import (
	"cmp"
	"flag"
	"fmt"
	"go/build"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

const defaultSteps = 4000

var (
	steps     = flag.Int("steps", defaultSteps, "how many generated steps to play with each store")
	firstSeed = flag.Uint64("seed", 1, "the seed of the first history")
	failures  = flag.Int("failures", 1, "how many failing histories to shrink and print")
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // The heap is small, and nearly all of it is garbage.
	m.Run()
}

// search plays generated histories, and reports those that fail in their smallest form.
func search(t *testing.T, steps int, play func(history) run) (requests, exact int) {
	for seed, failed := *firstSeed, 0; steps > 0 && failed < *failures; seed++ {
		h := generate(seed)
		r := play(h)
		steps, requests, exact = steps-len(h), requests+len(r.answers), exact+r.exact
		if r.err == nil {
			continue
		}
		failed++
		shrink(h, func(h history) bool {
			smaller := play(h)
			if smaller.err != nil {
				r = smaller
			}
			return smaller.err != nil
		})
		t.Errorf("-seed %d:\n%v", seed, r)
	}
	return requests, exact
}

func TestGeneratedHistories_AgreeWithTheModel(t *testing.T) {
	eachStore(t, func(t *testing.T, s setup) {
		requests, exact := search(t, *steps, func(h history) run { return s.play(t, h, true) })
		t.Logf("the model knew the decision and the tokens left exactly for %d of %d requests", exact, requests)
		if requests > 5000 && (exact < requests/2 || !s.cache && exact < requests*95/100) {
			t.Error("the bounds are too wide for this test to find much")
		}
	})
}

func TestShadowPolicies_ChangeNoAnswer(t *testing.T) {
	for name, s := range map[string]setup{"store up": {}, "store down": {down: true}} {
		t.Run(name, func(t *testing.T) {
			search(t, *steps/2, func(h history) run {
				// A policy that is enforced later keeps what it counted in shadow mode, so here none changes its mode.
				shadows := map[string]bool{}
				h = h.withFiles(func(f *file) {
					for i, p := range f.policies {
						if _, known := shadows[p.id]; !known {
							shadows[p.id] = p.shadow
						}
						f.policies[i].shadow, f.policies[i].jitter = shadows[p.id], 0 // Two runs would differ in their jitter.
					}
				})
				h = h.withFiles((*file).removeWhatShadowsEnable)
				h = filter(h, func(s step) bool { return s.load == nil || s.load.isValid() })
				var f *file
				for i := range h {
					f = cmp.Or(h[i].load, f)
					h[i].items = filter(h[i].items, func(it item) bool {
						// As documented, Envoy sends usage reports only to budgets, and no estimate before them.
						return it.amount != whatIsLeft && !slices.ContainsFunc(f.match(it.entries), func(p policy) bool {
							isBudget := p.charge == afterResponse
							return !p.shadow && (it.action == report && !isBudget || it.action == request && isBudget && it.amount > 1)
						})
					})
				}
				with := s.play(t, h, false)
				without := s.play(t, h.withFiles(func(f *file) {
					f.remove(func(p policy) bool { return p.shadow })
					f.shardBy = ""
					keys := []entry{{key: "unused"}, {key: "tenant"}, {key: "model"}} // Overrides can name only known keys.
					f.policies = append(f.policies, policy{id: "unused", descriptor: keys, always: "admit"})
				}), false)
				for i, got := range with.answers[:requestsBeforeException(with, without)] {
					want := without.answers[i]
					got.receipt, want.receipt = "", ""
					if got.shadowDenied, got.slotID, want.slotID = false, 0, 0; !reflect.DeepEqual(got, want) {
						with.err = fmt.Errorf("with shadow policies: %+v\nwithout them:         %+v", got, want)
						break
					}
				}
				return with
			})
		})
	}
}

// removeWhatShadowsEnable removes what is enforced, but needs the keys of a shadow policy with match or per: a more
// specific policy for its descriptor, and the overrides that name no policy.
func (f *file) removeWhatShadowsEnable() {
	for _, shadow := range filter(f.policies, func(p policy) bool { return p.shadow && p.route != nil }) {
		f.remove(func(p policy) bool { return !p.shadow && p.descriptor[0] == shadow.descriptor[0] })
		f.overrides = filter(f.overrides, func(o override) bool { return o.policy != "" })
	}
}

// requestsBeforeException returns how many requests start before the one case in which shadow policies matter. An
// enforced budget with a concurrency limit takes a report of 0 or 1 for a request, and gives it a slot, unless a slot ID
// comes with it. If only a shadow policy has asked for that ID, the budget therefore has one free slot more.
func requestsBeforeException(with, without run) (requests int) {
	var f *file
	for i, s := range with.steps {
		f = cmp.Or(s.load, f)
		takesSlot := func(it item) bool {
			return it.action == report && it.amount <= 1 &&
				slices.ContainsFunc(f.match(it.entries), func(p policy) bool { return !p.shadow && p.running.size > 0 })
		}
		if hasSlotID(s.items) && !hasSlotID(without.steps[i].items) && slices.ContainsFunc(s.items, takesSlot) {
			break
		}
		if !s.isEmpty() && !s.ended {
			requests++
		}
	}
	return requests
}

func TestModel_ImportsOnlyTheStandardLibrary(t *testing.T) {
	for _, path := range must(build.ImportDir(".", 0)).Imports {
		if strings.Contains(path, ".") {
			t.Errorf("the model imports %s", path)
		}
	}
}
