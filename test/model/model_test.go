package model

import (
	"cmp"
	"flag"
	"fmt"
	"go/build"
	"maps"
	"reflect"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const defaultSteps = 20_000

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
						f.policies[i].shadow = shadows[p.id]
					}
				})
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
		if len(s.items) > 0 && !s.ended {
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

// eachMapping calls visit for each mapping of fields in a YAML value, with the name of the field that holds it.
func eachMapping(name string, value any, visit func(name string, mapping map[string]any)) {
	switch v := value.(type) {
	case []any:
		for _, element := range v {
			eachMapping(name, element, visit)
		}
	case map[string]any:
		if name == "metadata" || name == "headers" || name == "when" { // The author chooses their keys, and those of per.
			return
		}
		if name != "per" {
			visit(name, v)
		}
		for field, inner := range v {
			if byName, ok := inner.(map[string]any); ok && name == "overrides" && field == "limits" {
				field, inner = "numbers", slices.Collect(maps.Values(byName))
			}
			eachMapping(field, inner, visit)
		}
	}
}

// generatedFiles returns the files of a default run, decoded.
func generatedFiles(t *testing.T) (files []map[string]any) {
	for seed, steps := uint64(1), 0; steps < defaultSteps; seed++ {
		for _, s := range generate(seed) {
			if steps++; s.load != nil {
				var decoded map[string]any
				if err := yaml.Unmarshal([]byte(s.load.yaml()), &decoded); err != nil {
					t.Fatal(err)
				}
				files = append(files, decoded)
			}
		}
	}
	return files
}

// The parser lists the fields that it knows when it meets an unknown one.
func TestGenerator_WritesEveryFieldThatTheParserKnows(t *testing.T) {
	list := regexp.MustCompile(`unknown key .* want one of ([a-z_, ]+?)(?: or (\d+) more)?$`)
	written, known := map[string]map[string]bool{}, map[string]string{}
	for _, f := range generatedFiles(t) {
		eachMapping("file", f, func(name string, mapping map[string]any) {
			if written[name] == nil {
				written[name] = map[string]bool{}
			}
			for field := range mapping {
				if !written[name][field] {
					written[name][field] = true
					mapping["zzzzzz"] = 1
					_, err := parse(string(must(yaml.Marshal(f))))
					known[fmt.Sprint(err)] = name
					delete(mapping, "zzzzzz")
				}
			}
		})
	}
	for message, name := range known {
		found := list.FindStringSubmatch(strings.TrimSpace(message))
		if found == nil {
			t.Fatalf("no list of fields in %q", message)
		}
		fields := strings.Split(found[1], ", ")
		for _, field := range fields {
			if !written[name][field] {
				t.Errorf("%s in %s is never generated: add it to the model and to the generator", field, name)
			}
		}
		if more, _ := strconv.Atoi(found[2]); len(fields)+more > len(written[name]) {
			t.Errorf("the parser knows %d fields in %s, but %d are generated", len(fields)+more, name, len(written[name]))
		}
	}
}

func TestGenerator_WritesEveryValidPairOfFields(t *testing.T) {
	// No field on the left can be in one policy with another field on the right.
	const (
		kinds     = "token_bucket sliding_window fixed_window limits always=admit always=deny"
		charges   = "charge=if_admitted charge=always charge=after_response charge=where_denied"
		fallbacks = "fallback_rate_per_process fallback_rate_per_process_micro"
	)
	invalid := [][2]string{
		{kinds, kinds},
		{charges, charges},
		{"descriptor key value shared", "match per cost before_auth"},
		{fallbacks, fallbacks},
		{"fail_mode=fail_closed", "fail_mode=fail_open " + fallbacks},
		{"charge=after_response", "min_cost"},
		{"always=admit always=deny", "running fail_mode=fail_open fail_mode=fail_closed cost min_cost max_cost " + charges + " " + fallbacks},
		{"name counts=cost counts=requests", strings.Replace(kinds, "limits", "", 1)},
	}
	seen, all := map[[2]string]bool{}, map[string]bool{}
	note := func(left, right []string) {
		for _, a := range left {
			for _, b := range right {
				seen[[2]string{min(a, b), max(a, b)}], all[a] = true, true
			}
		}
	}
	for _, pair := range invalid {
		note(strings.Fields(pair[0]), strings.Fields(pair[1]))
	}
	for _, f := range generatedFiles(t) {
		for _, p := range f["policies"].([]any) {
			var has []string
			eachMapping("policies", p, func(name string, mapping map[string]any) {
				for field, value := range mapping {
					if slices.Contains([]string{"always", "charge", "fail_mode", "counts"}, field) {
						has = append(has, fmt.Sprint(field, "=", value))
					} else if name == "policies" || name == "descriptor" || field == "name" {
						has = append(has, field)
					}
				}
			})
			note(has, has)
		}
	}
	for a := range all {
		for b := range all {
			if a < b && !seen[[2]string{a, b}] {
				t.Errorf("no generated policy has both %s and %s", a, b)
			}
		}
	}
}
