package evaluator

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// shape is a short recipe for a large request. It has a line each for the path, the query, the header x-a, the cookies
// and the start of the host. What stands between < and > is repeated, and a # in it is the number of the repetition.
type shape struct {
	text    string
	repeats uint16
}

var costlyShapes = []shape{
	{"/api</a/%2e%2e/b;x=1//c%2fd/../e%5cf/%252e%252e/g>", 1},
	{"/api</a/%2e%2e/b;x=1//c%2fd/../e%5cf/%252e%252e/g>", 27},
	{"/api</a/%2e%2e/b;x=1//c%2fd/../e%5cf/%252e%252e/g>", 1000},
	{"/api/users/%<25>41", 100},
	{"/api/users/%<25>41", 30000},
	{"/api/users/<\u00c4>%2f;a", 2000},
	{"/api/users/<\u00c4>", 10000},
	{"/api/%2e%2e//a;b\\<x>", 8000},
	{"/api<//.>", 1000},
	{"/api\n<user=#&>", 16},
	{"/api\n<user=#&>", 900},
	{"/api\n<user=a&user=b&>", 450},
	{"/api\n<%41=&>", 4000},
	{"/api\n<=&>", 30000},
	{"/api\nuser=<%ff>", 1000},
	{"/api\nuser=<%ff>", 15000},
	{"/api\nuser=<%41+>", 15000},
	{"/api\nuser=1&user=2&user=3&user=4&user=5&user=6&user=7&user=8\n<x>", 50000},
	{"/api\n\n<,>", 50000},
	{"/api\n\n<#,>", 4000},
	{"/api\n\n<bo>", 25000},
	{"/api\n\n\n<sid=#;>", 4000},
	{"/api\n\n\n<;>", 50000},
	{"/api\n\n\n\n<A.>", 25000},
}

// costlyPolicies read every part of a shape, most of them several times.
func costlyPolicies(tb testing.TB) *policy.Set {
	tb.Helper()
	routes := []string{
		"match: {path_prefix: /api}, per: {user: {query: user, if_missing: share}, a: {header: x-a, if_missing: share}}",
		"match: {path_prefix: '/api/users/{id}'}, per: {id: {path_param: id}}",
		"match: {hosts: ['*.test']}, except: {path: /healthz}, per: {sid: {cookie: sid, if_missing: share}}",
	}
	for i := range 10 {
		routes = append(routes,
			fmt.Sprintf("match: {headers: {x-a: {wildcard: '*bot%d*'}}, hosts: [a.test]}", i),
			fmt.Sprintf("match: {headers: {x-a: [free%d, pro]}}", i),
			fmt.Sprintf("match: {query: {q%d: a, user: b}}", i),
			fmt.Sprintf("match: [{path: /api/a%d}, {path_prefix: '/api/{any}/b%d'}]", i, i))
	}
	text := "domain: shop\noverrides: [{when: {user: [abuser, 10.0.0.0/8]}, always: deny}]\npolicies:\n"
	for i, route := range routes {
		text += fmt.Sprintf("- {endpoint_id: p%d, %s, token_bucket: {rate: 9/s}, fail_mode: fail_open}\n", i, route)
	}
	set, err := policy.Parse("policies.yaml", []byte(text))
	if err != nil {
		tb.Fatal(err)
	}
	return set
}

// parts are the lines of a shape, written out. Together they have at most the 60 KiB that Envoy accepts by default.
type parts [5]string

func (s shape) parts() (p parts, size int) {
	for i, line := range strings.SplitN(s.text, "\n", len(p)) {
		before, rest, _ := strings.Cut(line, "<")
		unit, after, _ := strings.Cut(rest, ">")
		text, room := []byte(before), 60<<10-size
		for n := 0; n < int(s.repeats) && len(text) < room; n++ {
			text = append(text, strings.ReplaceAll(unit, "#", strconv.Itoa(n))...)
		}
		text = append(text, after...)
		p[i] = string(text[:min(len(text), room)])
		size += len(p[i])
	}
	return p, size
}

// plain returns a request of the same size with one value of letters for each part.
func (p parts) plain() parts {
	for i, start := range (parts{"/api/", "user=", "", "sid=", ""}) {
		p[i] = start + strings.Repeat("x", len(p[i]))
	}
	return p
}

// evaluation returns a function that decides the request without a store.
func (p parts) evaluation(tb testing.TB, set *policy.Set) func() {
	ev, e, target := &Evaluator{Executor: planOnly{}}, new(Evaluation), p[0]+"?"+p[1]
	first, _, _ := strings.Cut(p[2], ",")
	host := p[4] + "a.test"
	return func() {
		r := &e.Request
		r.Stage, r.IsComplete, r.Method, r.Path, r.Host = match.Late, true, "GET", target, host
		r.Set("header.x-a", p[2])
		r.Set("first.x-a", first)
		r.Set("header.cookie", p[3])
		_ = ev.EvaluateRequest(tb.Context(), set, "shop", e) // A denial costs time too.
		e.Reset()
	}
}

// Memory stands in for time here, because it does not depend on how busy the machine is. The fuzzer keeps the shapes
// that run a loop more often than others, and BenchmarkCostliestRequest times them.
func FuzzCostliestRequest(f *testing.F) {
	for _, s := range costlyShapes {
		f.Add(s.text, s.repeats)
	}
	set := costlyPolicies(f)
	f.Fuzz(func(t *testing.T, text string, repeats uint16) {
		p, size := shape{text, repeats}.parts()
		evaluate := p.evaluation(t, set)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		evaluate()
		runtime.ReadMemStats(&after)
		if got, most := int(after.TotalAlloc-before.TotalAlloc), 768<<10+32*size; got > most {
			t.Errorf("a request of %d bytes allocates %d bytes, want at most %d", size, got, most)
		}
	})
}

// BenchmarkCostliestRequest finds the request that takes the most time beyond a plain one of its size. Run
// FuzzCostliestRequest first to give it more shapes than costlyShapes.
func BenchmarkCostliestRequest(b *testing.B) {
	set := costlyPolicies(b)
	var costliest shape
	var most time.Duration
	for _, s := range append(fuzzedShapes(b), costlyShapes...) {
		p, _ := s.parts()
		if extra := fastest(p.evaluation(b, set)) - fastest(p.plain().evaluation(b, set)); extra > most {
			costliest, most = s, extra
		}
	}
	p, size := costliest.parts()
	b.Logf("%q with %d repeats", costliest.text, costliest.repeats)
	evaluate := p.evaluation(b, set)
	for b.Loop() {
		evaluate()
	}
	b.ReportMetric(float64(most.Nanoseconds()), "ns-beyond-plain")
	b.ReportMetric(float64(size), "request-bytes")
}

// fastest returns the shortest of several runs, which the rest of the machine has disturbed least.
func fastest(run func()) time.Duration {
	shortest := time.Hour
	for range 7 {
		start := time.Now()
		run()
		shortest = min(shortest, time.Since(start))
	}
	return shortest
}

// fuzzedShapes returns what go test has kept of earlier runs of FuzzCostliestRequest.
func fuzzedShapes(tb testing.TB) (shapes []shape) {
	tb.Helper()
	cache, err := exec.CommandContext(tb.Context(), "go", "env", "GOCACHE").Output()
	if err != nil {
		tb.Fatal(err)
	}
	const corpus = "fuzz/github.com/honestlimit/ratelimit/internal/engine/evaluator/FuzzCostliestRequest/*"
	files, _ := filepath.Glob(filepath.Join(strings.TrimSpace(string(cache)), corpus)) // The pattern is valid.
	for _, file := range files {
		text, err := os.ReadFile(file)
		var s shape
		if err == nil {
			_, err = fmt.Sscanf(string(text), "go test fuzz v1\nstring(%q)\nuint16(%d)", &s.text, &s.repeats)
		}
		if err != nil {
			tb.Fatalf("read %s: %v", file, err)
		}
		shapes = append(shapes, s)
	}
	return shapes
}
