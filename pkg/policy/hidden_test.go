package policy_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/proxymodel"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	hiddenLimitNote = "search: no client can reach its limit, because default also applies"
	hiddenCostNote  = "mapping 2 of match never applies, because mapping 1 matches its requests first"
)

const defaultAndSearch = `domain: d
policies:
- {endpoint_id: default, match: $wide, per: $wideKeys, $low, $wideField fail_mode: fail_open}
- {endpoint_id: search, match: $narrow, per: $narrowKeys, $high, $narrowField fail_mode: fail_open}
$third
overrides: [$override]
`

// edits has what can stand in each place of defaultAndSearch. With the first of each, default hides search.
var edits = map[string][]string{
	"wide": {
		"{}", "{path_prefix: /search}", "{path: /search}", `{path_prefix: "/{any}"}`, "{methods: [GET]}", "{hosts: [a.test]}",
		"{headers: {x-plan: free}}", "[{path_prefix: /other}, {path_prefix: /SEARCH, cost: 2}]",
	},
	"narrow": {
		"{path_prefix: /search}", `{path: "/search/{id}"}`, "{path_prefix: /search, methods: [GET]}", "{path_prefix: /search, cost: 8}",
		"{claims: {roles: a}}", "{headers: {x-plan: free}, hosts: [a.test]}", "[{path: /search}, {path: /other}]",
	},
	"low": {
		"sliding_window: {limit: 3, window: 1m}", "fixed_window: {limit: 3, window: 1m}", "token_bucket: {rate: 3/min, burst: 3}",
		"sliding_window: {limit: 3, window: 10s}", "token_bucket: {rate: 3/min, burst: 14}", "fixed_window: {limit: 8, window: 1m}",
		"running: {limit: 3, for_at_most: 1m}", "limits: [{token_bucket: {rate: 9/s}}, {sliding_window: {limit: 3, window: 1h}}]",
	},
	"high": {
		"sliding_window: {limit: 12, window: 1m}", "fixed_window: {limit: 12, window: 1m}", "token_bucket: {rate: 12/min, burst: 12}",
		"token_bucket: {rate: 12/min, burst: 2}", "sliding_window: {limit: 12, window: 1h}", "sliding_window: {limit: 4, window: 1m}",
		"token_bucket: {rate: 1/min, burst: 12}", "running: {limit: 6, for_at_most: 1m}",
		"limits: [{token_bucket: {rate: 1/s}}, {sliding_window: {limit: 12, window: 1m}}]",
	},
	"wideKeys": {
		"{c: client_address}", "{c: {header: x-user, if_missing: skip}}", "{c: client_address, u: {header: x-user, if_missing: share}}",
		"{c: client_address, u: {header: x-user, shared: true, if_missing: skip}}", "{other: client_address}",
	},
	"narrowKeys": {
		"{c: client_address}", "{c: {header: x-user, if_missing: share}}", "{c: {client_address: true, ipv4_prefix: 24}}",
		"{c: {client_address: true, shared: true}}",
	},
	"wideField": {
		"", "shadow: true,", "quota: true,", "except: {path: /health},", "except: {path: /search/x},", "except: {methods: [POST]},",
		"except: {claims: {roles: b}},", "cost: 2,", "cost: {header: x-pages}, min_cost: 0,", "cost: {response_header: x-used, estimate: 1},",
		"cost: {header: x-pages, refund_header: x-refund},", "charge: always,", "before_auth: true,", "block_for: 1m,",
	},
	"narrowField": {
		"", "replaces: [default],", "cost: 6,", "min_cost: 6,", "cost: {header: x-pages},", "cost: {response_header: x-used, estimate: 1},",
		"charge: always,", "before_auth: true,", "except: {methods: [POST]},", "block_for: 1m,",
	},
	"third": {
		"", "- {endpoint_id: t, match: {path: /health}, always: admit, replaces: [default]}",
		"- {endpoint_id: t, match: {methods: [POST]}, always: admit, replaces: [default]}",
		"- {endpoint_id: t, match: {claims: {roles: b}}, always: admit, replaces: [default]}",
		"- {endpoint_id: t, match: {methods: [POST]}, always: admit, replaces: [default, search]}",
		"- {endpoint_id: t, match: {}, always: admit, shadow: true, replaces: [default]}",
		"- {endpoint_id: t, descriptor: [{key: endpoint_id, value: default}, {key: c, value: 192.0.2.1}], always: admit}",
		"- {endpoint_id: t, match: {}, quota: true, sliding_window: {limit: 999, window: 1m}, fail_mode: fail_open}",
	},
	"override": {
		"", "{policy: default, when: {c: 192.0.2.1}, limits: {default: 99}}", "{policy: default, when: {c: 192.0.2.1}, always: admit}",
		"{when: {c: 192.0.2.1}, always: admit}", "{when: {other: 192.0.2.1}, always: admit}",
	},
}

// edited has the places that differ from the first choice.
type edited map[string]string

func (e edited) text() string {
	return os.Expand(defaultAndSearch, func(place string) string {
		if value, ok := e[place]; ok {
			return value
		}
		return edits[place][0]
	})
}

func notesOf(t testing.TB, text string) string {
	t.Helper()
	set, err := policy.Parse("p.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return mistakesAndNotes(set.Domain("d")).Error()
}

func TestNotes_NameReplacesForAHigherLimitBelowADefault(t *testing.T) {
	for _, c := range []struct {
		edited
		want string
	}{
		{nil, "p.yaml:4: " + hiddenLimitNote + " to these requests, and allows less. If both should apply, lower this one. To lift all limits of default here, write replaces: [default]"},
		{edited{"low": "token_bucket: {rate: 100/min}", "high": "token_bucket: {rate: 1000/min}"}, hiddenLimitNote},
		{edited{"low": "fixed_window: {limit: 100, window: 1m}", "high": "fixed_window: {limit: 150, window: 1m}"}, hiddenLimitNote},
		{edited{"low": "token_bucket: {rate: 100/min}", "high": "sliding_window: {limit: 10000, window: 1h}"}, hiddenLimitNote},
		{edited{"wide": `{path_prefix: "/{any}"}`, "wideKeys": "{other: client_address}"}, hiddenLimitNote},
		{edited{"wideField": "except: {path: /health},", "third": edits["third"][1]}, hiddenLimitNote},
		{edited{"narrowField": "replaces: [t],", "third": edits["third"][1]}, "write replaces: [t, default]"},
		{edited{"narrowField": "running: {limit: 1, for_at_most: 1m},"}, "no client can reach its rate limit"},
		{edited{"narrowField": "replaces: [default],"}, ""},
		{edited{"narrowField": "fallback_rate_per_process: 1/s,"}, ""},
		{edited{"narrowField": "shadow: true,"}, ""},
		{edited{"narrowKeys": "{c: client_address, u: {header: x-user}}"}, ""},
		{edited{"low": "fixed_window: {limit: 8, window: 1m}", "high": "token_bucket: {rate: 12/min, burst: 12}"}, ""},
		{edited{"wideField": "replaces: [search],"}, ""},
		{edited{"wideField": "before_auth: true,"}, ""},
		{edited{"wideField": "fallback_rate_per_process: 50/s,"}, ""},
		{edited{"high": "sliding_window: {limit: 3, window: 1m}"}, ""},
		{edited{"override": "{policy: search, when: {c: 192.0.2.1}, limits: {search: 1}}"}, ""},
		{edited{
			"wide": `{path_prefix: "/{id}"}`, "wideKeys": "{c: {path_param: id}}",
			"narrow": `{path: "/{other}/{id}"}`, "narrowKeys": "{c: {path_param: id}}",
		}, ""},
	} {
		got := notesOf(t, c.text())
		if c.want == "" && strings.Contains(got, "no client can reach") || !strings.Contains(got, c.want) {
			t.Errorf("%v: got %q, want %q", c.edited, got, c.want)
		}
	}
}

// visit is a request with a response that reports its pages as usage, and as a refund.
type visit struct {
	match.Description
	after time.Duration // the previous one
}

func (v visit) Describe(r *match.Request) map[string]bool { r.Describe(&v.Description); return nil }
func (visit) IsRejected() bool                            { return false }
func (visit) NoteOutcome(evaluator.Outcome)               {}
func (visit) NoteVerdict(*evaluator.Verdict)              {}

func (v visit) Response() proxymodel.Response {
	entry := func(header, value string) policy.Entry {
		return policy.Entry{Key: match.Attribute{Source: match.ResponseHeader, Field: header}.Key(), Value: value}
	}
	return proxymodel.Response{
		Status: http.StatusOK, Details: proxymodel.ByBackend, IsReached: true, Duration: time.Second,
		Entries: []policy.Entry{entry("x-used", v.Header.Get("X-Pages")), entry("x-refund", v.Header.Get("X-Pages"))},
	}
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// drawTraffic returns floods of several shapes and paces. Each has requests of one kind, from one client or from many.
func drawTraffic(random *rand.Rand) (all []visit) {
	for range 16 {
		d := match.Description{
			Method: oneOf(random, "GET", "POST"), Claims: map[string]any{"roles": oneOf(random, []any{"a"}, []any{"a", "b"})},
			URL: oneOf(random, "http://a.test", "http://b.test") + oneOf(random, "/search", "/search/x", "/Search/x/y", "/other"),
		}
		plan, pages, users := oneOf(random, "free", "pro", "pro, free"), oneOf(random, "0", "1", "6"), oneOf(random, 0, 1, 9)
		clients, gap := oneOf(random, 1, 1, 9), oneOf(random, 0, 0, time.Second/2, 3*time.Second, 20*time.Second)
		for i := range 24 {
			d.ClientAddress, d.Header = fmt.Sprint("192.0.2.", 1+i%clients), http.Header{"X-Plan": {plan}, "X-Pages": {pages}}
			if users > 0 {
				d.Header.Set("X-User", fmt.Sprint(i%users))
			}
			all = append(all, visit{d, gap})
		}
		all[len(all)-1].after = oneOf(random, time.Second, 55*time.Second, 10*time.Minute)
	}
	return all
}

// decide returns which requests the policies allow.
func decide(t *testing.T, set *policy.Set, traffic []visit) (allowed []bool) {
	start := time.Date(2025, 6, 1, 12, 0, 55, 0, time.UTC)
	proxy := proxymodel.New(t.Context(), proxymodel.Config{Set: set, Domain: set.Domain("d"), Start: start})
	for _, v := range traffic {
		allowed = append(allowed, proxy.Send(t.Context(), proxy.Now().Add(v.after), v))
	}
	return allowed
}

func TestMistakes_HaveNoLimitThatAnotherFileHides(t *testing.T) {
	const fields = "domain: d\npolicies: [{fail_mode: fail_open, "
	loaded := policy.Own.Compile([]policy.File{
		{Name: "a.yaml", Content: []byte(fields + "endpoint_id: a, match: {path: /a}, token_bucket: {rate: 90/s}}]")},
		{Name: "incident.yaml", Content: []byte(fields + "endpoint_id: all, match: {}, token_bucket: {rate: 1/s}}]")},
	})
	if d := loaded.Domains["d"]; d.Mistakes() != nil || !strings.Contains(d.Notes().Error(), "no client can reach") {
		t.Errorf("got the mistakes %v and the notes %v, want only a note", d.Mistakes(), d.Notes())
	}
}

func TestNotes_AreGivenOnlyForALimitThatChangesNoDecision(t *testing.T) {
	random, places := rand.New(rand.NewPCG(1, 1)), slices.Sorted(maps.Keys(edits))
	noted := 0
	for range 1500 {
		e := edited{}
		for range 2 + random.IntN(3) {
			place := oneOf(random, places...)
			e[place] = oneOf(random, edits[place]...)
		}
		set, err := policy.Parse("p.yaml", []byte(e.text()))
		if err != nil || !strings.Contains(mistakesAndNotes(set.Domain("d")).Error(), hiddenLimitNote) {
			continue
		}
		noted++
		asWritten := e.text()
		e["high"] = "sliding_window: {limit: 1000000, window: 1m}"
		unlimited, err := policy.Parse("p.yaml", []byte(e.text()))
		must(t, err)
		if traffic := drawTraffic(random); !slices.Equal(decide(t, set, traffic), decide(t, unlimited, traffic)) {
			t.Fatalf("the limit of search has a note, but changes a decision:\n%s", asWritten)
		}
	}
	if noted < 200 {
		t.Errorf("only %d files have the note", noted)
	}
}

func withMappings(mappings, field string) string {
	return "domain: d\npolicies:\n- {endpoint_id: a, " + field + " sliding_window: {limit: 40, window: 1m}, fail_mode: fail_open,\n" +
		"   match: [" + mappings + "]}"
}

func TestNotes_NameAMappingWhoseCostNeverApplies(t *testing.T) {
	for _, c := range []struct{ mappings, field, want string }{
		{"{path_prefix: /api}, {path: /api/export, cost: 5}", "", "p.yaml:4:33: a: " + hiddenCostNote},
		{`{path: "/users/{id}"}, {path: /users/export, cost: 5}`, "", hiddenCostNote},
		{"{path_prefix: /api, cost: 5}, {path: /api/health}", "", hiddenCostNote},
		{"{path_prefix: /api}, {path: /api/health, cost: 1}", "cost: {header: x-pages},", hiddenCostNote},
		{"{path: /api/export, cost: 5}, {path_prefix: /api}", "", ""},
		{"{headers: {x-features: export}}, {path: /a, headers: {x-features: export}, cost: 5}", "", ""},
		{"{path_prefix: /api}, {path: /api/export, cost: 1}", "", ""},
		{"{path_prefix: /api}, {path: /api/export, cost: 5}", "cost: 5,", ""},
	} {
		if got := notesOf(t, withMappings(c.mappings, c.field)); c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s %s: got %q, want %q", c.mappings, c.field, got, c.want)
		}
	}
}

func TestNotes_AreGivenOnlyForAMappingThatChangesNoDecision(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	drawMapping := func() string {
		return "{" + oneOf(random, "", "path: /search,", "path_prefix: /search,", "path_prefix: /SEARCH/x,", `path: "/search/{id}",`,
			`path_prefix: "/{a}/x",`, `path: "/{a...}/y",`, `path: "/{a}/{b}",`, `path_prefix: "/s{rest}",`, `path: "/{a}/y",`,
		) + oneOf(random, "", "", "", "methods: [GET],", "methods: [GET, POST],", "hosts: [a.test],", `hosts: ["*.test"],`,
			"headers: {x-plan: free},", `headers: {x-plan: [free, {wildcard: "p*"}]},`, "claims: {roles: b},", "client_address: 192.0.2.0/30,")
	}
	noted := 0
	for range 600 {
		first, second := drawMapping()+"}", drawMapping()+"cost: 5}"
		set, err := policy.Parse("p.yaml", []byte(withMappings(first+", "+second, "")))
		must(t, err)
		if !strings.Contains(mistakesAndNotes(set.Domain("d")).Error(), hiddenCostNote) {
			continue
		}
		noted++
		without, err := policy.Parse("p.yaml", []byte(withMappings(first, "")))
		must(t, err)
		if traffic := drawTraffic(random); !slices.Equal(decide(t, set, traffic), decide(t, without, traffic)) {
			t.Fatalf("%s has a note behind %s, but changes a decision", second, first)
		}
	}
	if noted < 50 {
		t.Errorf("only %d files have the note", noted)
	}
}
