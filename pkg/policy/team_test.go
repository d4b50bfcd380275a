package policy_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const twoTeams = `
domain: mesh
teams:
- {directory: pdftalk, match: [{hosts: [ocr.example.com]}, {path_prefix: /ocr}], if_invalid: deny}
- {directory: search, match: {path_prefix: /search}, if_invalid: skip}
`

// teamsDir is a policy directory with two empty teams.
type teamsDir struct {
	*testing.T
	dir string
}

func newTeamsDir(t *testing.T) teamsDir {
	m := teamsDir{t, t.TempDir()}
	must(t, os.Mkdir(filepath.Join(m.dir, "pdftalk"), 0o700))
	must(t, os.Mkdir(filepath.Join(m.dir, "search"), 0o700))
	m.put("teams.yaml", twoTeams)
	return m
}

func (m teamsDir) put(name, content string) {
	m.Helper()
	must(m.T, os.WriteFile(filepath.Join(m.dir, name), []byte(content), 0o600))
}

func limited(id, fields string) string {
	return fmt.Sprintf("domain: mesh\npolicies: [{endpoint_id: %s, %s, sliding_window: {limit: 5, window: 1h}, fail_mode: fail_open}]\n", id, fields)
}

func (m teamsDir) start(copies string) *policy.Source {
	m.Helper()
	s, err := policy.NewSource(m.dir, nil)
	must(m.T, err)
	if copies != "" {
		must(m.T, s.KeepCopies(copies))
	}
	must(m.T, s.Load())
	return s
}

// want compares the states of the teams, and the active policies with their requests.
func (m teamsDir) want(s *policy.Source, want string) {
	m.Helper()
	var got []string
	for _, team := range s.Status().Domains[0].Teams {
		got = append(got, string(team.State))
	}
	for _, p := range s.Current().Domain("mesh").Policies() {
		got = append(got, fmt.Sprintf("%s(%s)", p.Endpoint.ID, p.Spec))
	}
	if strings.Join(got, " ") != want {
		m.Fatalf("got  %s\nwant %s\n%s", strings.Join(got, " "), want, s.Status().LastError)
	}
}

func TestTeams_RejectWhatReachesOutside(t *testing.T) {
	for _, c := range []struct{ content, want string }{
		{limited("api", "match: {}"), "write search.api"},
		{limited("pdftalk.api", "match: {}"), "write search.api"},
		{limited("search.a", "match: [{path: /search}, {path_prefix: /ocr}]"), "it has /ocr/**, and the team has /search/**"},
		{limited("search.a", "match: {path: /searching}"), "reaches outside"},
		{limited("search.a", `match: {path: "/{x}/a"}, per: {x: {path_param: x}}`), "reaches outside"},
		{limited("search.a", "match: {}, replaces: [all]"), "can lift only its own"},
		{limited("search.a", "match: {}, replaces: [search.b]"), "no policy of this domain"},
		{limited("search.a", "match: {}, quota: true"), "remove quota"},
		{limited("search.a", "descriptor: [{key: k}]"), "use match and per"},
		{limited("search.a", "per: {ip: client_address}") + "overrides: [{when: {ip: 10.0.0.1}, always: admit}]", "without policy"},
		{"overrides: [{policy: all, when: {ip: 10.0.0.1}, always: admit}]", "no policy of the team"},
		{"{domain: mseh, policies: []}", `the team search is in "mesh"`},
		{"{shard_by: [ip], policies: []}", "whole domain"},
		{"{deny: over_limit, policies: []}", "whole domain"},
		{"teams: [{directory: x, match: {}, if_invalid: skip}]", "cannot have teams"},
		{"", "the file is empty"},
	} {
		m := newTeamsDir(t)
		m.put("all.yaml", limited("all", "per: {ip: client_address}"))
		m.put("search/a.yaml", c.content)
		if _, err := policy.Load(policy.Own, m.dir); err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), "search/a.yaml") {
			t.Errorf("%s\ngot %v, want %q", c.content, err, c.want)
		}
		m.want(m.start(""), "valid skipped all(all requests)")
	}
}

func TestTeams_CoverExactlyTheRequestsOfBothMatches(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	alternative := func(paths ...string) string {
		fields := []string{
			pick("", "", "hosts: [a.x]", `hosts: ["*.x"]`, `hosts: ["*.a.x", b.x]`), pick("", "", "methods: [GET]", "methods: [POST, GET]"),
			pick("", pick("path: ", "path_prefix: ")+pick(paths...)),
		}
		return "{" + strings.Join(slices.DeleteFunc(fields, func(f string) bool { return f == "" }), ", ") + "}"
	}
	covers := func(set *policy.Set, r match.Request) bool {
		matches, err := set.Domain("mesh").Index().Match(&r)
		must(t, err)
		return len(matches) > 0
	}
	alone := func(match string) *policy.Set {
		set, err := policy.Parse("p.yaml", []byte(limited("p", "match: "+match)))
		must(t, err)
		return set
	}
	m, valid := newTeamsDir(t), 0
	for range 300 {
		scope := "[" + alternative("/a", "/a/b", "/") + ", " + alternative("/a", "/B") + "]"
		own := alternative("/", "/A", "/a/b", "/a/b/c", "/b", `"/{p}"`, `"/a/{p}"`, `"/{p}/b"`)
		m.put("teams.yaml", "{domain: mesh, teams: [{directory: search, if_invalid: skip, match: "+scope+"}]}")
		m.put("search/a.yaml", limited("search.a", "match: "+own))
		joined, err := policy.Load(policy.Own, m.dir)
		if err != nil {
			continue
		}
		valid++
		scopeAlone, ownAlone := alone(scope), alone(own)
		for range 50 {
			r := match.Request{
				Method: pick("GET", "POST", "PUT"), Host: pick("a.x", "b.x", "c.a.x", "y"),
				Path: pick("/", "/a", "/a/", "/a/b", "/a/c", "/A/b/c", "/b", "/b/b", "/c"),
			}
			if got, want := covers(joined, r), covers(scopeAlone, r) && covers(ownAlone, r); got != want {
				t.Fatalf("%s within %s covers %s %s%s: %v", own, scope, r.Method, r.Host, r.Path, got)
			}
		}
	}
	if valid < 150 {
		t.Errorf("only %d of 300 policies are valid", valid)
	}
}

func TestTeams_EachKeepsItsLastValidVersion(t *testing.T) {
	m, copies := newTeamsDir(t), filepath.Join(t.TempDir(), "copies")
	s := m.start(copies)
	m.want(s, "valid valid")
	m.put("pdftalk/a.yaml", limited("pdftalk.a", "match: {path: /ocr/a}"))
	s.Reload()
	m.put("pdftalk/a.yaml", "policies: [")
	m.put("search/a.yaml", limited("search.a", "match: {}"))
	m.put("all.yaml", limited("all", "match: {}"))
	const kept = "kept valid all(all requests) pdftalk.a(/ocr/a) search.a(/search/**)"
	if d := s.Reload().Domains[0]; d.LastError != "" || d.Outcome != policy.Installed || d.Teams[0].LastError == "" {
		t.Errorf("got %+v, want only the team to have an error", d)
	}
	m.want(s, kept)
	m.want(m.start(copies), kept)
	m.want(m.start(""), "denied valid all(all requests) pdftalk.(invalid)(ocr.example.com or /ocr/**) search.a(/search/**)")
	if len(s.Current().Warnings()) > 0 {
		t.Errorf("warnings: %v", s.Current().Warnings())
	}

	// The platform's error holds no team's edit, and a start takes the platform's copy.
	m.put("teams.yaml", "teams: [")
	m.put("search/a.yaml", "policies: []")
	s.Reload()
	m.want(s, "kept valid all(all requests) pdftalk.a(/ocr/a)")
	restarted := m.start(copies)
	m.want(restarted, "kept valid all(all requests) pdftalk.a(/ocr/a)")
	if restarted.Status().Domains[0].LastError == "" {
		t.Error("the start does not report the rejected file")
	}

	m.put("teams.yaml", strings.Replace(twoTeams, ", {path_prefix: /ocr}", "", 1))
	s.Reload()
	m.want(s, "kept valid all(all requests) pdftalk.a(ocr.example.com /ocr/a)")
	files, _ := filepath.Glob(filepath.Join(copies, "*"))
	for _, name := range append(files, copies) {
		if info, err := os.Stat(name); err != nil || info.Mode().Perm()&0o077 != 0 || len(files) != 3 {
			t.Errorf("%s of %d copies: %v, %v", name, len(files), info.Mode(), err)
		}
	}
}

func TestTeams_CannotBreakOrWidenThePlatformsOverrides(t *testing.T) {
	m := newTeamsDir(t)
	m.put("all.yaml", limited("all", "per: {ip: client_address}, replaces: [search.gone]")+`overrides:
- {when: {ip: 10.0.0.1}, always: admit}
- {when: {tenant: evil}, always: deny}
- {policy: search.a, when: {ip: 10.0.0.2}, limits: {search.a: 9}}`)
	m.put("search/a.yaml", limited("search.a", "per: {ip: {header: x-forged}, tenant: {header: x-tenant}}"))
	s := m.start("")
	d := s.Current().Domain("mesh")
	found := func(ip, tenant string) *policy.Override {
		all := d.Overrides(time.Time{}, nil, []policy.Entry{{Key: "endpoint_id", Value: "search.a"}, {Key: "ip", Value: ip}, {Key: "tenant", Value: tenant}})
		if len(all) != 1 {
			t.Fatalf("%s and %s have %d overrides", ip, tenant, len(all))
		}
		return all[0]
	}
	if found("10.0.0.1", "acme").Policy != d.Policy("search.a") || found("", "evil").Always != policy.Deny || found("10.0.0.2", "").Policy == nil {
		t.Error("the platform's overrides do not reach just the team's policy")
	}
	if listed := d.Index().Listed(); len(listed) != 1 || listed[0].Source != match.ClientAddress {
		t.Errorf("all requests are compared by %v", listed)
	}
	m.put("search/a.yaml", "policies: []")
	if status := s.Reload(); status.LastError != "" || len(s.Current().Warnings()) != 3 {
		t.Errorf("error %q, and want three warnings:\n%v", status.LastError, s.Current().Warnings())
	}
	m.want(s, "valid valid all(all requests)")
}

func TestTeams_TheSizeOfOneHoldsNoOther(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(64 << 20))
	m := newTeamsDir(t)
	m.put("pdftalk/a.yaml", limited("pdftalk.a", "match: {path: /ocr}"))
	for _, large := range []string{strings.Repeat("#\n", 10<<20), "overrides:\n" + strings.Repeat("- {policy: search.a, when: {k: [a, b, c, d]}, always: deny}\n", 60_000)} {
		m.put("search/a.yaml", large)
		s := m.start("")
		if m.want(s, "valid skipped pdftalk.a(/ocr)"); !strings.Contains(s.Status().LastError, "memory limit") {
			t.Errorf("got %.300s", s.Status().LastError)
		}
	}
}

func TestSource_WaitsForEachTeamApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newTeamsDir(t)
		s := m.start("")
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go s.Watch(ctx)
		m.put("search/a.yaml", limited("search.a", "match: {}"))
		for i := range 4 {
			m.put("pdftalk/a.yaml", limited("pdftalk.a", "match: {path: /ocr}")+strings.Repeat("#\n", i))
			time.Sleep(400 * time.Millisecond)
		}
		m.want(s, "valid valid search.a(/search/**)")
		time.Sleep(time.Second)
		m.want(s, "valid valid pdftalk.a(/ocr) search.a(/search/**)")
	})
}

func TestTeams_TheKeysOfOneChangeNoOverrideForAnother(t *testing.T) {
	m := newTeamsDir(t)
	m.put("all.yaml", limited("all", "per: {ip: client_address}")+`overrides:
- {when: {org: Abuser}, always: deny}
- {when: {user: Mallory}, always: deny}
- {when: {client: 192.0.2.1-192.0.2.9}, always: deny}
- {when: {endpoint_id: all, ip: 192.0.2.1-192.0.2.9}, always: deny}`)
	m.put("search/a.yaml", limited("search.a",
		`match: {path: "/search/{o}"}, per: {client: client_address, org: {path_param: o}, user: {header: x-user}}`))
	search := func(client, org, user string) []policy.Entry {
		return []policy.Entry{{Key: "endpoint_id", Value: "search.a"}, {Key: "client", Value: client}, {Key: "org", Value: org}, {Key: "user", Value: user}}
	}
	for _, name := range []string{"other", "org", "user", "client", "ip", "client_address"} {
		for _, source := range []string{"{header: x-k}", "{path_param: p}", "client_address", "host"} {
			m.put("pdftalk/a.yaml", limited("pdftalk.a", `match: {path: "/ocr/{p}"}, per: {`+name+": "+source+"}"))
			set, err := policy.Load(policy.Own, m.dir)
			must(t, err)
			d := set.Domain("mesh")
			var got []int
			for _, descriptor := range [][]policy.Entry{
				search("192.0.2.7", "a", "a"), search("192.0.2.10", "abuser", "a"), search("192.0.2.10", "a", "Mallory"),
				search("192.0.2.10", "a", "mallory"),
				{{Key: "endpoint_id", Value: "all"}, {Key: "ip", Value: "192.0.2.7"}},
				{{Key: "client", Value: "192.0.2.7"}}, // of a request that no policy covers
			} {
				got = append(got, len(d.Overrides(time.Time{}, nil, descriptor)))
			}
			isNoAddress := func(k match.Key) bool { return k.Source != match.ClientAddress }
			listed := d.Index().Listed()
			if want := []int{1, 1, 1, 0, 1, 1}; !slices.Equal(got, want) || len(listed) == 0 || slices.ContainsFunc(listed, isNoAddress) {
				t.Errorf("beside %s: %s, got %v overrides, want %v. All requests are compared by %v", name, source, got, want, listed)
			}
		}
	}
}

// many returns a file with n policies of the team search. In fields, # stands for the number of the policy.
func many(n int, fields string) string {
	var file strings.Builder
	file.WriteString("policies:\n")
	for i := range n {
		fmt.Fprintf(&file, "- {endpoint_id: search.p%d, %s, sliding_window: {limit: 5, window: 1h}, fail_mode: fail_open}\n",
			i, strings.ReplaceAll(fields, "#", fmt.Sprint(i)))
	}
	return file.String()
}

func TestTeams_ManyErrorsGetFewSuggestionsAndLines(t *testing.T) {
	overrides := many(1, "per: {k: host}") + "overrides:\n"
	for i := range 300 {
		overrides += fmt.Sprintf("- {policy: search.q%d, when: {k: a}, always: deny}\n", i)
	}
	for _, content := range []string{many(300, "match: {path: /search/#}, replaces: [search.q#]"), overrides} {
		m := newTeamsDir(t)
		m.put("search/a.yaml", content)
		text := m.start("").Status().LastError
		suggestions, lines := strings.Count(text, "did you mean"), 1+strings.Count(text, "\n")
		if suggestions != 10 || lines != 101 || !strings.HasSuffix(text, "200 more errors") {
			t.Errorf("%d suggestions in %d lines that end with %s", suggestions, lines, text[len(text)-40:])
		}
	}
}

func TestTeams_BoundTheLimitsOfOneRequest(t *testing.T) {
	const running = ", running: {limit: 1, for_at_most: 1s}"
	for _, c := range []struct {
		count   int
		fields  string
		isValid bool
	}{
		{500, "match: {}", true},
		{501, "match: {}", false},
		{251, "match: {}" + running, false},
		{501, `match: {path: "/search/{p#}"}`, false},
		{501, "match: {hosts: [all.test, h#.test]}", false},
		{501, "match: {headers: {x-#: a}}", false},
		{501, "match: [{path: /search/#}, {methods: [GET]}]", false},
		{600, "match: {path_prefix: /search/#}", true},
		{600, `match: {path: "/search/{p}/#"}`, true},
		{600, `match: {path: "/search/{p}:a#"}`, true},
		{600, `match: {hosts: ["*.h#.test"], methods: [GET]}`, true},
		{600, "match: {headers: {x-a: same, x-customer: c#}}", true},
		{600, `match: {client_address: "2001:db8:#::/48"}`, true},
	} {
		m := newTeamsDir(t)
		m.put("search/a.yaml", many(c.count, c.fields))
		_, err := policy.Load(policy.Own, m.dir)
		if (err == nil) != c.isValid || err != nil && !strings.Contains(err.Error(), "at most 500 may: give each policy") {
			t.Errorf("%d policies with %s: %.300v", c.count, c.fields, err)
		}
	}
}

func TestTeams_BoundTheBucketsOfARequestThatRepeatsAKey(t *testing.T) {
	m := newTeamsDir(t)
	m.put("search/a.yaml", many(300, "per: {k: {query: k}}"))
	index := m.start("").Current().Domain("mesh").Index()
	var r match.Request
	for _, c := range []struct {
		path    string
		isValid bool
	}{{"/search?k=1", true}, {"/search?k=1&k=2", false}, {"/search?k=1", true}} {
		r.Method, r.Path = "GET", c.path
		matches, err := index.Match(&r)
		for i := 0; err == nil && i < len(matches); i++ {
			_, err = matches[i].Combinations(&r)
		}
		if len(matches) != 300 || (err == nil) != c.isValid {
			t.Errorf("%s has %d matches: %v", c.path, len(matches), err)
		}
	}
}

func TestTeams_TheShareBoundsTheCompiledPolicies(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(64 << 20))
	list := func(item string) string {
		items := make([]string, 60)
		for i := range items {
			items[i] = fmt.Sprintf(item, i)
		}
		return strings.Join(items, ", ")
	}
	for _, c := range []struct {
		scope, own string
		isValid    bool
	}{
		{"{hosts: [" + list("h%d.test") + "]}", "{path: /a/#/b}", true},
		{"[" + list("{hosts: [h%d.test]}") + "]", "{path: /a/#/b}", false},
		{"{}", "{hosts: [c#.test, " + list("h%d") + "], path: /a/#/b/c/d}", false},
	} {
		m := newTeamsDir(t)
		m.put("teams.yaml", "{domain: mesh, teams: [{directory: search, if_invalid: skip, match: "+c.scope+"}]}")
		m.put("search/a.yaml", many(1000, "match: "+c.own))
		set, err := policy.Load(policy.Own, m.dir)
		if (err == nil) != c.isValid || err != nil && !strings.Contains(err.Error(), "hosts and alternatives") {
			t.Errorf("%.40s within %.40s: %.300v", c.own, c.scope, err)
		}
		matches, _ := set.Domain("mesh").Index().Match(&match.Request{Method: "GET", Host: "h59.test", Path: "/a/7/b"})
		if c.isValid && len(matches) != 1 {
			t.Errorf("got %d matches, want 1", len(matches))
		}
	}
}

func TestTeams_ASmallerShareKeepsTheCopy(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(64 << 20))
	m, copies := newTeamsDir(t), t.TempDir()
	m.put("search/a.yaml", many(600, "match: {path: /search/#}"))
	m.start(copies)
	teams := twoTeams
	for i := range 40 {
		teams += fmt.Sprintf("- {directory: t%d, match: {path: /t}, if_invalid: skip}\n", i)
		must(t, os.Mkdir(filepath.Join(m.dir, fmt.Sprint("t", i)), 0o700))
	}
	m.put("teams.yaml", teams)
	if got := m.start(copies).Status().Domains[0].Teams[1]; got.State != policy.TeamKept || got.Policies != 600 {
		t.Errorf("got %+v, want the 600 policies of the copy", got)
	}
}
