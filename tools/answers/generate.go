package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const day = 24 * time.Hour

// windows are the units of time, from the shortest to the longest.
var windows = []struct {
	unit   string
	length time.Duration
}{
	{"SECOND", time.Second},
	{"MINUTE", time.Minute},
	{"HOUR", time.Hour},
	{"DAY", day},
	{"WEEK", 7 * day},
	{"MONTH", 30 * day},
	{"YEAR", 365 * day},
}

// domain is a configuration and the requests that are asked about it.
type domain struct {
	name, config string
	requests     []*rlsv3.RateLimitRequest
	// window is the shortest one of its limits. None of it may end between the first and the last request.
	window time.Duration
	// mixed: its rules have several units.
	mixed bool
}

// domains generates the same domains in every run: five for each unit, and five that mix the longer ones.
func domains() []domain {
	const variants, requests = 5, 50
	all := []domain{edgeCases(), budgets()}
	for i := range variants * (len(windows) + 1) {
		first, last := i/variants, i/variants+1
		if first == len(windows) {
			first, last = 2, len(windows)
		}
		g := &generator{Rand: rand.New(rand.NewPCG(15, uint64(i)))}
		for _, w := range windows[first:last] {
			g.units = append(g.units, w.unit)
		}
		d := domain{name: fmt.Sprintf("d%02d", i), window: windows[first].length, mixed: last-first > 1}
		d.config = "domain: " + d.name + "\ndescriptors:\n" + g.descriptors("  ", 3)
		for range requests {
			d.requests = append(d.requests, g.request(d.name))
		}
		all = append(all, d)
	}
	return all
}

// generator draws rules and requests from the same few words, so that most requests match a rule and many exceed its
// limit.
type generator struct {
	*rand.Rand
	units []string
}

var (
	keys     = []string{"a", "ab"}
	values   = []string{"", "x", "xy", "xyz", "y"}
	patterns = []string{"*", "x*", "*y", "x*z", "x*y*"}
	names    = []string{"one", "two", "three"}
)

func (g *generator) of(words []string) string { return words[g.IntN(len(words))] }

// oneIn is true once in n times.
func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

// descriptors are rules for one entry of a request, with rules for as many further entries as depth allows.
func (g *generator) descriptors(indent string, depth int) string {
	text, seen := "", map[string]bool{}
	for range 2 + g.IntN(2*depth) {
		key, value := g.of(keys), g.of(slices.Concat(values, patterns))
		switch {
		case g.oneIn(4):
			value = ""
		case g.oneIn(20):
			key, value = key+"*", ""
		}
		if seen[key+"_"+value] {
			continue // The same rule twice is an error.
		}
		seen[key+"_"+value] = true
		fields := []string{"key: " + strconv.Quote(key)}
		if value != "" {
			fields = append(fields, "value: "+strconv.Quote(value))
		}
		mode := ""
		if g.oneIn(3) {
			mode = g.of([]string{"quota_mode", "quota_mode", "shadow_mode"})
			fields = append(fields, mode+": true")
		}
		if !g.oneIn(8) {
			fields = append(fields, "rate_limit: {"+g.limit(mode == "shadow_mode")+"}")
		}
		if strings.Contains(value, "*") && g.oneIn(2) {
			fields = append(fields, "share_threshold: true")
		}
		// There, a rule loses its metadata if values of the request are in the name of its metrics.
		switch {
		case len(g.units) > 1 && g.oneIn(2):
			fields = append(fields, fmt.Sprintf("metadata: {%s: %d, deep: {%s: %[2]d}}", g.of(names), g.IntN(9), g.of(names)))
		case len(g.units) == 1 && g.oneIn(4):
			fields = append(fields, g.of([]string{"detailed_metric", "value_to_metric"})+": true")
		}
		if depth == 1 || g.oneIn(2) {
			text += indent + "- {" + strings.Join(fields, ", ") + "}\n"
			continue
		}
		text += indent + "- " + strings.Join(append(fields, "descriptors:\n"), "\n  "+indent) +
			g.descriptors(indent+"    ", depth-1)
	}
	return text
}

// limit is a rate_limit. In shadow mode its name says so, for the comparison.
func (g *generator) limit(shadow bool) string {
	text := "unlimited: true"
	if !g.oneIn(10) {
		text = fmt.Sprintf("unit: %s, requests_per_unit: %d", strings.ToLower(g.of(g.units)), 1+g.IntN(7))
	}
	if shadow {
		return text + ", name: shadow"
	}
	own := g.IntN(2 * len(names)) // Half of the limits have no name.
	if own < len(names) {
		text += ", name: " + names[own]
	}
	if other := g.IntN(len(names)); other != own && g.oneIn(5) {
		text += ", replaces: [{name: " + names[other] + "}]"
	}
	return text
}

// request asks for up to three descriptors. They have different keys, because what shares a counter is charged at
// once here and one after the other there.
func (g *generator) request(domain string) *rlsv3.RateLimitRequest {
	var list []*commonv3.RateLimitDescriptor
	seen := map[string]bool{}
	for range 1 + g.IntN(3) {
		var pairs []string
		used := ""
		for range 1 + min(g.IntN(3), g.IntN(3), g.IntN(3)) {
			key := g.of(keys)
			pairs, used = append(pairs, key, g.of(values)), used+key+" "
		}
		d := descriptor(pairs...)
		if g.oneIn(8) {
			d.HitsAddend = wrapperspb.UInt64(g.Uint64N(4))
		}
		if !seen[used] {
			list = append(list, d)
		}
		seen[used] = true
	}
	// Limits whose windows begin together share a counter, which would make the mixed domains depend on the time of day.
	// Envoy itself knows no weeks.
	if len(list) == 1 && len(g.units) == 1 && g.units[0] != "WEEK" && g.oneIn(4) {
		list[0].Limit = override(1+g.IntN(7), g.units[0])
	}
	return request(domain, max(0, g.IntN(8)-4), list...)
}

// budgets are requests of a gateway for LLMs: each asks for no tokens, and reports after the response what it used.
func budgets() domain {
	d := domain{name: "llm", window: day, mixed: true, config: `domain: llm
descriptors:
  - {key: tenant, rate_limit: {unit: day, requests_per_unit: 100}}
  - {key: model, rate_limit: {unit: month, requests_per_unit: 250}}
`}
	for i := range 12 {
		for _, hits := range []uint64{0, 30} {
			tenant, model := descriptor("tenant", names[i/6]), descriptor("model", "x")
			tenant.HitsAddend, model.HitsAddend = wrapperspb.UInt64(hits), wrapperspb.UInt64(hits)
			d.requests = append(d.requests, request(d.name, 0, tenant, model))
		}
	}
	return d
}

// edgeCases are requests that clients seldom send.
func edgeCases() domain {
	const name = "edge"
	ten := func(value string, hits uint64) *commonv3.RateLimitDescriptor {
		d := descriptor("ten", value)
		d.HitsAddend = wrapperspb.UInt64(hits)
		return d
	}
	negative := ten("refund", 2)
	negative.IsNegativeHits = true
	overridden := descriptor("ten", "x")
	overridden.Limit = override(0, "YEAR")
	return domain{
		name: name, window: 365 * day,
		config: "domain: " + name + "\ndescriptors:\n" +
			"  - key: ten\n    rate_limit: {unit: year, requests_per_unit: 10}\n" +
			fmt.Sprintf("  - key: most\n    rate_limit: {unit: year, requests_per_unit: %d}\n", uint32(math.MaxUint32)) +
			"  - key: none\n    rate_limit: {unit: year, requests_per_unit: 0}\n" +
			"  - key: a\n    rate_limit: {unit: year, requests_per_unit: 10}\n" +
			"    descriptors: [{key: b, rate_limit: {unit: year, requests_per_unit: 10}}]\n",
		requests: []*rlsv3.RateLimitRequest{
			request("", 0, descriptor("ten", "x")),
			request("unknown", 0, descriptor("ten", "x")),
			request("unknown", 0, overridden),
			request(name, 0),
			request(name, 0, descriptor()),
			request(name, 0, descriptor("", "x")),
			request(name, 0, descriptor("ten", "x"), descriptor("ten", "x"), descriptor("ten", "x")),
			request(name, 0, overridden),
			request(name, 0, ten("refund", 5)),
			request(name, 0, negative),
			request(name, 0, ten("refund", 0)),
			request(name, 0, ten("wrapped", 5)),
			request(name, 0, ten("wrapped", math.MaxUint64-1)), // -2
			request(name, 0, ten("wrapped", 0)),
			request(name, 10, descriptor("ten", "full")),
			request(name, 0, ten("full", 0)),
			request(name, math.MaxUint32, descriptor("most", "x")),
			request(name, 0, descriptor("most", "x")),
			request(name, 0, descriptor("none", "x"), descriptor("ten", "beside")),
			request(name, 0, descriptor("ten", "beside")),
			request(name, 0, descriptor("a", "x", "b", "y")),
			request(name, 0, descriptor("a", "x_b_y")),
		},
	}
}

func request(domain string, hits int, list ...*commonv3.RateLimitDescriptor) *rlsv3.RateLimitRequest {
	return &rlsv3.RateLimitRequest{Domain: domain, HitsAddend: uint32(hits), Descriptors: list}
}

func descriptor(pairs ...string) *commonv3.RateLimitDescriptor {
	d := &commonv3.RateLimitDescriptor{}
	for pair := range slices.Chunk(pairs, 2) {
		d.Entries = append(d.Entries, &commonv3.RateLimitDescriptor_Entry{Key: pair[0], Value: pair[1]})
	}
	return d
}

func override(requests int, unit string) *commonv3.RateLimitDescriptor_RateLimitOverride {
	return &commonv3.RateLimitDescriptor_RateLimitOverride{
		RequestsPerUnit: uint32(requests), Unit: typev3.RateLimitUnit(typev3.RateLimitUnit_value[unit]),
	}
}
