package preview

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const platformTemplate = `domain: shop
$shard
teams: [{directory: pay, match: $scope, if_invalid: $invalid}]
policies:
- {endpoint_id: $id, match: [$match], per: {tenant: $tenant, user: {header: x-user}}, fail_mode: fail_closed, $extra
   policy_version: $version, limits: [{name: main, $algorithm: {limit: $size, window: 1h}}]}
- {endpoint_id: search, match: {path: /search}, sliding_window: {limit: $search, window: 1h}, fail_mode: fail_closed}
overrides: [$overrides]
`

const (
	group  = "{policy: $id, when: {tenant: [a, b]}, limits: {main: 2}}"
	own    = "{policy: $id, when: {tenant: a}, limits: {main: 9}}"
	byUser = "{policy: $id, when: {user: u}, limits: {main: 6}}"
	listed = "{policy: $id, when: {tenant: b}, always: deny, response: {status: 403}}"
	unpaid = "{policy: $id, when: {user: u}, always: deny, response: {status: 402}}"
)

// choices has what an edit can put in each place of the template, and the text by which the preview names that place.
// Semicolons separate the items of a list that an edit can reverse.
var choices = map[string]struct {
	named  string
	values []string
	// keepsNumbers is true if only a loss of usage can let an exhausted client pass after the edit.
	keepsNumbers bool
}{
	"shard":     {"shard_by", []string{"", "shard_by: [tenant]", "shard_by: [tenant, user]", "shard_by: [user, tenant]"}, true},
	"scope":     {"team pay", []string{"{path_prefix: /pay}", "{path_prefix: /pay/card}", "{}"}, false},
	"invalid":   {"team pay", []string{"deny", "skip"}, true},
	"id":        {"policy api", []string{"api", "api2"}, true},
	"tenant":    {"policy api", []string{"{header: x-tenant}", "{header: x-user}", "client_address", "{query: t}"}, true},
	"version":   {"policy api", []string{"1", "2"}, true},
	"algorithm": {"policy api", []string{"sliding_window", "fixed_window"}, true},
	"size":      {"policy api", []string{"4", "5"}, false},
	"search":    {"policy search", []string{"1", "3"}, true},
	"match": {"policy api", []string{
		"{path_prefix: /api}", "{path: /api/x};{path: /pay}", "{path: /api/x};{path: /search}",
		"{path: /api/x, cost: 2};{path_prefix: /api}", "{path: /api/y};{path_prefix: /api, cost: 2}",
	}, false},
	"extra": {"policy api", []string{
		"", "shadow: true,", "except: {path: /api/y},", "cost: 2,", "block_for: 2h,", "replaces: [search],",
		"response: {status: 403},", "response: {body: wait},", "response: {headers: false},",
	}, false},
	"overrides": {" changed, ", []string{
		"", group + ";" + own, own + ";" + byUser, group + ";" + byUser, listed + ";" + unpaid,
	}, false},
	"order of match":     {"policy api", []string{"", "reversed"}, false},
	"order of overrides": {" changed, ", []string{"", "reversed"}, false},
}

// version has a value for each place of the template.
type version map[string]string

func (v version) load(t *testing.T, dir string) *policy.Set {
	t.Helper()
	value := func(place string) string {
		items := strings.Split(v[place], ";")
		if v["order of "+place] != "" {
			slices.Reverse(items)
		}
		return strings.Join(items, ", ")
	}
	for name, text := range map[string]string{
		"shop.yaml":  os.Expand(os.Expand(platformTemplate, value), value),
		"pay/p.yaml": "policies: [{endpoint_id: pay.all, match: {}, fixed_window: {limit: 2, window: 1h}, fail_mode: fail_closed}]",
	} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	set, err := policy.Load(policy.Own, dir)
	if err != nil {
		t.Fatalf("%v: %v", v, err)
	}
	return set
}

// stillStore is a memory store whose clock stands still.
type stillStore struct{ *memstore.Store }

var noon = time.Date(2025, 6, 1, 12, 30, 0, 0, time.UTC)

func (s stillStore) Submit(c *failure.Call) {
	s.DecideAt(noon.UnixMicro(), c.Charges, c.Results)
	c.Finish()
}

func newEvaluator(t *testing.T) *evaluator.Evaluator {
	t.Helper()
	memory, err := memstore.New(memstore.Config{MaxBuckets: 1000})
	if err != nil {
		t.Fatal(err)
	}
	guard, err := failure.NewGuard(stillStore{memory}, nil, emergency.New(), failure.GuardConfig{Budget: 24 * time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	guard.UseSleep(func(time.Duration) {})
	return &evaluator.Evaluator{Executor: guard, Unmatched: func(string, bool, []policy.Entry) {}}
}

type request struct{ path, tenant, user string }

// send returns the answer, and what the policy api has said. The key of that is empty if it has not counted.
func (r request) send(t *testing.T, ev *evaluator.Evaluator, set *policy.Set) (answer string, api evaluator.Outcome) {
	var e evaluator.Evaluation
	e.Request.Describe(&match.Description{URL: r.path + "?t=q"})
	e.Request.SetHeaders(http.Header{"X-Tenant": {r.tenant}, "X-User": {r.user}})
	e.Request.Client = "192.0.2.1"
	if err := ev.EvaluateAt(t.Context(), set, "shop", noon, nil, &e); err != nil {
		t.Fatal(err)
	}
	for o := range e.Outcomes() {
		if strings.HasPrefix(o.Policy.Endpoint.ID, "api") {
			api = o
		}
	}
	return fmt.Sprintf("%t %+v %+v", e.Decision.Allowed, e.Usage, e.Denial), api
}

// observe sends requests to both versions. It tells whether any answer differs, and whether usage is lost if the new
// version takes over the store of the old one.
func observe(t *testing.T, requests []request, old, next *policy.Set, keepsNumbers bool) (differs, isLost bool) {
	a, b := newEvaluator(t), newEvaluator(t)
	for _, r := range requests {
		x, _ := r.send(t, a, old)
		y, _ := r.send(t, b, next)
		differs = differs || x != y
	}
	for _, r := range requests {
		_, before := r.send(t, a, old)
		_, after := r.send(t, a, next)
		if before.Key != "" && after.Key != "" {
			isLost = isLost || before.Key != after.Key || keepsNumbers && before.IsDenied && !after.IsDenied
		}
	}
	return differs, isLost
}

func TestAgainst_NamesEveryEditThatChangesAnAnswer(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(values ...string) string { return values[random.IntN(len(values))] }
	places, oldDir, nextDir := slices.Sorted(maps.Keys(choices)), t.TempDir(), t.TempDir()
	changedAnswers, losses := map[string]int{}, 0
	for range 100 {
		old := version{}
		for _, place := range places {
			old[place] = pick(choices[place].values...)
		}
		var requests []request
		for range 40 {
			path := pick("/api/x", "/api/x", "/api/y", "/search", "/pay", "/pay/card")
			requests = append(requests, request{path, pick("a", "a", "b"), pick("u", "u", "v")})
		}
		// Each place is edited alone, to see what it does. The preview gets all edits at once, so that one could hide another.
		oldSet, next, keepsNumbers := old.load(t, oldDir), maps.Clone(old), true
		var decisive []string
		for _, i := range random.Perm(len(places))[:1+random.IntN(3)] {
			place, alone := places[i], maps.Clone(old)
			for alone[place] == old[place] {
				alone[place] = pick(choices[place].values...)
			}
			next[place], keepsNumbers = alone[place], keepsNumbers && choices[place].keepsNumbers
			if differs, _ := observe(t, requests, oldSet, alone.load(t, nextDir), false); differs {
				decisive = append(decisive, place)
				changedAnswers[place]++
			}
		}
		nextSet := next.load(t, nextDir)
		r := Against(policy.Own, []string{oldDir}, nextSet, nil, Proxies{Send: generate.SendAll, AreRegenerated: true})
		text := strings.Join(strings.Fields(r.String()), " ")
		if old["invalid"] != next["invalid"] { // It changes answers only while the team is invalid.
			decisive = append(decisive, "invalid")
		}
		for _, place := range decisive {
			if !strings.Contains(text, choices[place].named) {
				t.Fatalf("%s changes an answer from\n%v to\n%v, but the preview is\n%s", place, old, next, text)
			}
		}
		if _, isLost := observe(t, requests, oldSet, nextSet, keepsNumbers); isLost {
			said := r.Warnings.Error()
			if next["version"] > old["version"] { // That confirms the reset, which is then a note.
				said += text
			}
			if losses++; !strings.Contains(said, "usage is reset") {
				t.Fatalf("usage is lost from\n%v to\n%v, but the preview is\n%s", old, next, text)
			}
		}
		if strings.Contains(text, "compiled policy") {
			t.Fatalf("the preview says too much from\n%v to\n%v:\n%s", old, next, text)
		}
	}
	for _, place := range []string{"scope", "tenant", "size", "search", "match", "extra", "overrides", "order of match", "order of overrides"} {
		if changedAnswers[place] == 0 || losses == 0 {
			t.Errorf("the edits prove too little: %v changed answers, and %d lost usage", changedAnswers, losses)
		}
	}
}
