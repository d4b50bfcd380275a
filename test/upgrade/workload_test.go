//go:build slow

package upgrade_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/draw"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// workload is a domain with policies that a release accepts, and traffic for it. No limit refills while a test runs.
type workload struct {
	name, domain, dir string
	// It has either requests, or the descriptors of calls that only the HTTP API gets.
	requests    []draw.Request
	descriptors [][]descriptor
}

type descriptor struct {
	Entries []entry `json:"entries"`
}

type entry struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

func (w *workload) steps() int { return len(w.requests) + len(w.descriptors) }

// replyHeader tells the backend to answer with a header, as in "x-reply: x-tokens=60".
const replyHeader = "x-reply"

// probePolicy shows by a 200 that Envoy calls the service, and by a 503 that it does not.
const probePolicy = `domain: probe
policies: [{endpoint_id: probe, match: {path: /}, sliding_window: {limit: 1000, window: 1d}, fail_mode: fail_closed}]`

// writtenWorkloads returns the policies of a release with the requests of their test files, and those for
// descriptors with random ones. The first workload has probePolicy.
func (r release) writtenWorkloads(t *testing.T) (all []*workload) {
	in := r.findInputs(t)
	add := func(name string, p input, w *workload) {
		w.name, w.domain, w.dir = name, fmt.Sprint("written", len(all)), t.TempDir()
		kit.Write(t, filepath.Join(w.dir, "policies.yaml"), withoutRefills(p.text, w.domain))
		// The length of a wait depends on the speed of the machine.
		if w.steps() > 0 && !strings.Contains(p.text, "max_delay") && r.accepts(t, w.dir) {
			all = append(all, w)
		}
	}
	add("the probe", input{text: probePolicy}, &workload{requests: []draw.Request{draw.Request{}.WithDefaults()}})
	for _, tests := range in.tests {
		for _, p := range in.policiesNear(tests) {
			add(tests.name, p, &workload{requests: withFloods(requestsOf(t, tests), 0)})
		}
	}
	for _, p := range in.policies {
		add(p.name, p, &workload{descriptors: descriptorsFor(p)})
	}
	if len(all) < 20 {
		t.Fatalf("found only %d workloads in %s", len(all), r.dir)
	}
	return all
}

// drawnWorkloads returns the first random cases that a release accepts.
func (r release) drawnWorkloads(t *testing.T, count int) (all []*workload) {
	for seed := 1000 * *firstSeed; len(all) < count; seed++ {
		c := draw.New(t, seed)
		w := &workload{name: fmt.Sprint("seed ", seed), domain: fmt.Sprint("seed", seed), dir: t.TempDir()}
		if _, err := c.Load(w.dir, w.domain); err == nil && r.accepts(t, w.dir) {
			w.requests = withFloods(c.Requests, seed)
			all = append(all, w)
		}
	}
	return all
}

func (r release) accepts(t *testing.T, policies string) bool {
	return runCommand(t, r.program, "check", policies).code == 0
}

var (
	domainField = regexp.MustCompile(`(?m)^domain:.*`)
	rateValue   = regexp.MustCompile(`\b[\d_.]+/(s|min|h|d|day)\b`)
	periodField = regexp.MustCompile(`\b(window|block_for): \d+(s|min|h|d)\b`)
)

// withoutRefills gives a policy file another domain, and periods that are much longer than a test.
func withoutRefills(policies, domain string) string {
	policies = domainField.ReplaceAllString(policies, "domain: "+domain)
	return periodField.ReplaceAllString(rateValue.ReplaceAllString(policies, "1/d"), "$1: 30d")
}

// withFloods repeats some of the requests until their clients are far over small limits, and then sends all again.
func withFloods(requests []draw.Request, seed uint64) (all []draw.Request) {
	const floods, length, most = 3, 12, 48
	requests = requests[:min(len(requests), most)]
	if len(requests) == 0 {
		return nil
	}
	all = slices.Clone(requests)
	random := rand.New(rand.NewPCG(seed, 0))
	for range floods {
		all = append(all, slices.Repeat([]draw.Request{requests[random.IntN(len(requests))]}, length)...)
	}
	all = append(all, requests[:min(len(requests), length)]...)
	for i := range all {
		all[i] = all[i].WithDefaults()
	}
	return all
}

// step is the part of a step of ratelimit test that describes a request.
type step struct {
	Request  string
	Headers  map[string]any
	Claims   map[string]any
	Address  string `yaml:"client_address"`
	Repeat   int
	Response struct {
		Status  string
		Headers map[string]string
	}
}

func requestsOf(t *testing.T, tests input) (all []draw.Request) {
	const mostRepeats = 8
	var file struct{ Tests []struct{ Steps []step } }
	kit.Check(t, yaml.Unmarshal([]byte(tests.text), &file))
	for _, test := range file.Tests {
		for _, s := range test.Steps {
			if s.Request != "" {
				all = append(all, slices.Repeat([]draw.Request{s.request()}, min(max(s.Repeat, 1), mostRepeats))...)
			}
		}
	}
	return all
}

var requestLine = regexp.MustCompile(`^(\S+) +(?:\w+://([^/]+))?(.*)`)

func (s step) request() draw.Request {
	line := requestLine.FindStringSubmatch(s.Request)
	r := draw.Request{Method: line[1], Host: line[2], Path: line[3], Address: s.Address, Claims: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(s.Headers)) {
		values, isRepeated := s.Headers[name].([]any)
		if !isRepeated {
			values = []any{s.Headers[name]}
		}
		for _, value := range values {
			r.Headers = append(r.Headers, fmt.Sprint(name, ": ", value))
		}
	}
	for name, value := range s.Claims {
		text, _ := json.Marshal(value) // YAML with strings as keys is valid JSON.
		r.Claims[name] = string(text)
	}
	r.Headers = append(r.Headers, "x-status: "+cmp.Or(s.Response.Status, "200"))
	for name, value := range s.Response.Headers {
		r.Headers = append(r.Headers, replyHeader+": "+name+"="+value)
	}
	return r
}

// descriptorsFor returns calls with one or two descriptors. Their first client changes seldom, and their second often.
func descriptorsFor(p input) (calls [][]descriptor) {
	var file struct {
		Policies []struct{ Descriptor []entry }
	}
	_ = yaml.Unmarshal([]byte(p.text), &file) // A file in another form has no calls.
	var patterns [][]entry
	for _, policy := range file.Policies {
		if len(policy.Descriptor) > 0 {
			patterns = append(patterns, policy.Descriptor)
		}
	}
	random := rand.New(rand.NewPCG(*firstSeed, 0))
	pick := func(clients int) descriptor {
		entries := slices.Clone(patterns[random.IntN(len(patterns))])
		for i := range entries {
			entries[i].Value = cmp.Or(entries[i].Value, fmt.Sprint("client", random.IntN(clients)))
		}
		return descriptor{entries}
	}
	for len(patterns) > 0 && len(calls) < 60 {
		first := pick(2)
		calls = append(calls, []descriptor{first}, []descriptor{first, pick(20)}, []descriptor{first, pick(20)})
	}
	return calls
}
