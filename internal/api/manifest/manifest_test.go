package manifest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// load returns the domain mesh, whose policies have these fields and a limit.
func load(t testing.TB, policies ...string) *policy.Set {
	t.Helper()
	text := "domain: mesh\npolicies:\n"
	for _, fields := range policies {
		text += "- {" + fields + ", token_bucket: {rate: 1/s}, fail_mode: fail_closed}\n"
	}
	set, err := policy.Parse("policies.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// sidecar returns the manifest of a proxy that asks only about the paths of its policies.
func sidecar(set *policy.Set) *Manifest {
	d := set.Domain("mesh")
	m := New(d, time.Now())
	var specs []*match.Spec
	for _, p := range Matched(d) {
		specs = append(specs, p.Spec)
		for _, a := range p.Spec.Attributes() {
			m.Attributes = append(m.Attributes, a.Key())
		}
	}
	m.Late = Select(specs)
	return m
}

func gateway(set *policy.Set) *Manifest {
	m := sidecar(set)
	m.Late = Selection{All: true}
	return m
}

func TestSelect_KeepsTheManifestWithinAHeaderOfEnvoy(t *testing.T) {
	policies := make([]string, maxSelected)
	for i := range policies {
		policies[i] = fmt.Sprintf("endpoint_id: p%d, match: {path: /%[1]d/%s}", i, strings.Repeat("a", 220))
	}
	set := load(t, policies...)
	m := sidecar(set)
	m.Early = &m.Late
	if size, gaps := len(m.String()), m.Compare(set.Domain("mesh"), time.Now()).Gaps; size > MaxBytes || m.Late.All || gaps != nil {
		t.Errorf("the manifest has %d bytes, the selection %+v, and the gaps %v", size, m.Late, gaps)
	}
}

func TestCompare_NamesNoValueOfAHeader(t *testing.T) {
	const key = "endpoint_id: key, match: {path: /a, headers: {x-api-key: secret}}"
	gaps := sidecar(load(t, key)).Compare(load(t, strings.Replace(key, "/a", "/b", 1)).Domain("mesh"), time.Now()).Gaps
	if got := fmt.Sprint(gaps); got != "[{key does not call the service for /b}]" {
		t.Errorf("the gaps are %s", got)
	}
}

func TestCompare_FindsWhatANewCostNeedsAtTheEnd(t *testing.T) {
	for _, c := range []struct{ before, after, gaps string }{
		{"response_status: 401", "response_status: 4xx", "[]"},
		{"response_status: 401", "response_status: 401, reset_status: 200", "[{a does not send what reset_status needs}]"},
		{"response_header: b", "response_header: {b: 1, c: 2}", "[{a does not send response_header c}]"},
	} {
		m := sidecar(load(t, "endpoint_id: a, cost: {"+c.before+"}"))
		if got := fmt.Sprint(m.Compare(load(t, "endpoint_id: a, cost: {"+c.after+"}").Domain("mesh"), time.Now()).Gaps); got != c.gaps {
			t.Errorf("%s: the gaps are %s, want %s", c.after, got, c.gaps)
		}
	}
}

// Running proxies send these hashes. If a change of a struct changes them, an upgrade makes every proxy look stale.
func TestHash_StaysAsItWasReleased(t *testing.T) {
	file := filepath.Join(t.TempDir(), "policies.yaml")
	const policies = `{domain: mesh, policies: [{endpoint_id: a, fail_mode: fail_open, token_bucket: {rate: 1/s},
  match: {path: "/a/{b}", headers: {c: {wildcard: "d*"}}}, except: {client_address: 10.0.0.0/8},
  per: {e: {header: f}}, cost: {response_header: g, estimate: 1}}]}`
	if err := os.WriteFile(file, []byte(policies), 0o600); err != nil {
		t.Fatal(err)
	}
	set, err := policy.Load(policy.Own, file)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := Hash(set.Domain("mesh"))+" "+OutageHash(set.Domain("mesh")), "8586ce6853 0ad9545c26"; got != want {
		t.Errorf("the hashes are %s, want %s", got, want)
	}
}

func TestHash_DoesNotDependOnIgnoreCase(t *testing.T) {
	old := load(t, "endpoint_id: a, per: {user: {header: x-user}}").Domain("mesh")
	next := load(t, "endpoint_id: a, per: {user: {header: x-user, ignore_case: true}}").Domain("mesh")
	if Hash(old) != Hash(next) || OutageHash(old) != OutageHash(next) {
		t.Error("ignore_case makes proxies stale, although their configuration is the same")
	}
	if old.Version() == next.Version() {
		t.Error("ignore_case does not change the version of the domain")
	}
}

// The hashes of other policies stay as they were released.
func TestHasJSONWildcard_NamesThePoliciesWhoseReleasedOutageRulesMissNumbers(t *testing.T) {
	for fields, want := range map[string]bool{
		`match: {claims: {a: {wildcard: "*"}}}`:                                    true,
		`match: {}, except: {metadata: {"a:b": {wildcard: c, ignore_case: true}}}`: true,
		`match: {claims: {a: 42}, headers: {b: {wildcard: "*"}}}`:                  false,
	} {
		if got := hasJSONWildcard(Matched(load(t, "endpoint_id: a, "+fields).Domain("mesh"))[0].Spec); got != want {
			t.Errorf("%s: got %t, want %t", fields, got, want)
		}
	}
}

func TestGaps_GiveTheTrueReasonInTheWordsOfThePolicy(t *testing.T) {
	const key, condition = "per: {a: {jwt_claim: org}}", "match: {claims: {org: noisy}}"
	for _, c := range []struct{ before, after, gaps string }{
		{"match: {}", key + ", " + condition, "[does not send jwt_claim org]"},
		{key, condition, "[sends jwt_claim org" + onlyAsText + "]"},
		{key, condition + ", per: {a: {header: b}}", "[does not send header b sends jwt_claim org" + onlyAsText + "]"},
		{condition, key, "[sends jwt_claim org only for conditions, and not as a key]"},
		{"match: {metadata: {'a:b': c}}", "per: {a: {metadata: 'a:b'}}", "[sends metadata a:b only for conditions, and not as a key]"},
		{"match: {}", "cost: {response_status: 401}", "[does not send what response_status needs]"},
	} {
		m := sidecar(load(t, "endpoint_id: a, "+c.before))
		if got := fmt.Sprint(m.Gaps(load(t, "endpoint_id: a, "+c.after).Domain("mesh").Policy("a"))); got != c.gaps {
			t.Errorf("%s: the gaps are %s, want %s", c.after, got, c.gaps)
		}
	}
}

func TestCompare_FindsStrayEndsBesideAFallbackRate(t *testing.T) {
	for _, fields := range []string{"fallback_rate_per_process: 50/s", ""} {
		file := filepath.Join(t.TempDir(), "policies.yaml")
		text := "{domain: mesh, policies: [{endpoint_id: a, match: {}, token_bucket: {rate: 50/s}, " +
			"running: {limit: 2, for_at_most: 10min}, fail_mode: fail_open, " + fields + "}]}"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		set, err := policy.Load(policy.Own, file)
		if err != nil {
			t.Fatal(err)
		}
		m := gateway(set)
		m.EndsStray = true
		if r := m.Compare(set.Domain("mesh"), time.Now()); !r.HasOldOutageRules {
			t.Errorf("%q: got %+v", fields, r)
		}
	}
}

func TestNeedsEndsBack_IsFalseForAShadowPolicy(t *testing.T) {
	for _, settled := range []string{"running: {limit: 2, for_at_most: 10min}", "cost: {response_header: x-used}"} {
		for _, isShadow := range []bool{false, true} {
			set, err := policy.Parse("policies.yaml", fmt.Appendf(nil, "{domain: mesh, policies: [{endpoint_id: a, match: {}, "+
				"sliding_window: {limit: 50, window: 1h}, fail_mode: fail_open, %s, shadow: %t}]}", settled, isShadow))
			if err != nil {
				t.Fatal(err)
			}
			if got := NeedsEndsBack(set.Domain("mesh")); got == isShadow {
				t.Errorf("%s, shadow: %t: got %t", settled, isShadow, got)
			}
		}
	}
}
