package match_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// indexOf returns the index of policies with these fields, which are called p0, p1 and so on.
func indexOf(tb testing.TB, policies ...string) *match.Index {
	tb.Helper()
	var text strings.Builder
	text.WriteString("domain: d\npolicies:\n")
	for i, fields := range policies {
		if !strings.Contains(fields, "always") {
			fields += ", token_bucket: {rate: 100/s}, fail_mode: fail_closed"
		}
		fmt.Fprintf(&text, "- {endpoint_id: p%d, %s}\n", i, fields)
	}
	set, err := policy.Parse("p.yaml", []byte(text.String()))
	if err != nil {
		tb.Fatal(err)
	}
	return set.Domain("d").Index()
}

// request reads lines like "POST host/path", "x-plan: free" for a header, and "key=value" for another entry.
func request(text string) *match.Request {
	lines := strings.Split(text, "\n")
	r, headers := &match.Request{Method: "GET", Client: "192.0.2.1", IsComplete: true}, http.Header{}
	target := lines[0]
	if method, rest, ok := strings.Cut(target, " "); ok {
		r.Method, target = method, rest
	}
	slash := strings.Index(target, "/")
	r.Host, r.Path = target[:slash], target[slash:]
	for _, line := range lines[1:] {
		if name, value, ok := strings.Cut(line, ": "); ok {
			headers.Add(name, value)
		} else {
			key, value, _ := strings.Cut(line, "=")
			r.Set(key, value)
		}
	}
	r.SetHeaders(headers)
	return r
}

// wantMatches checks that a policy covers each request "surely", "possibly" or "never".
func wantMatches(t *testing.T, fields string, requests map[string]string) {
	t.Helper()
	x := indexOf(t, fields)
	for text, want := range requests {
		matches, err := x.Match(request(text))
		got := "never"
		if len(matches) > 0 {
			got = map[bool]string{true: "surely", false: "possibly"}[matches[0].IsSure]
		}
		if got != want || err != nil {
			t.Errorf("%s covers %q %s (%v), want %s", fields, text, got, err, want)
		}
	}
}

func TestPaths_MatchInEveryReading(t *testing.T) {
	wantMatches(t, "match: {path_prefix: /api/ocr}", map[string]string{
		"/api/ocr": "surely", "/API/Ocr/": "surely", "/api/%6fcr/a%2Fb": "surely", "/api/ocr/a//b;c": "surely", "/api/ocr?a=/..": "surely",
		"//api/ocr": "possibly", "/api;x/ocr": "possibly", "/api%2Focr": "possibly", `/api\ocr`: "possibly", "/api/ocr/..": "possibly",
		"/x/%2e%2e/api/ocr": "possibly", "/x%2Fy/../api%2Focr": "possibly", "/api//../ocr": "possibly", "/api/%256fcr": "possibly",
		"/api/ocrx": "never", "/api": "never", "/x/api/ocr": "never", "/api/x%2Focr": "never", "/api/ocr%": "never",
	})
	wantMatches(t, "match: {path: /healthz}, always: admit", map[string]string{
		"/healthz": "surely", "/%68ealthz": "surely", "//healthz": "possibly", "/HEALTHZ": "never", "/healthz/": "never",
	})
}

func TestHostsMethodsAndHeaders(t *testing.T) {
	wantMatches(t, `match: {hosts: [api.test, "*.wild.test"], methods: [GET]}`, map[string]string{
		"api.test/": "surely", "head API.test.:443/": "surely", "a.b.wild.test/": "surely",
		"wild.test/": "never", "xapi.test/": "never", "[::1]:80/": "never", "PUT api.test/": "never",
	})
	wantMatches(t, "match: {headers: {x-plan: free}}", map[string]string{
		"/\nx-plan: free": "surely", "/\nx-plan: pro\nx-plan: free": "possibly", "/\nsent.x-plan=free": "possibly",
		"/\nx-plan: pro\nsent.x-plan=free": "never", "/\nx-plan: freer": "never", "/": "never",
	})
}

func TestTemplates(t *testing.T) {
	wantMatches(t, "match: [{path: '/users/{id}/export'}, {path_prefix: '/v1/models/{model}:generate'}]", map[string]string{
		"/users/7/export": "surely", "/USERS/7/export/": "surely", "/v1/models/a.b%3Agenerate/x": "surely", "/users/a%2Fb/export": "possibly",
		"/users//export": "never", "/users/7/8/export": "never", "/v1/models/:generate": "never", "/v1/models/a:generates": "never",
	})
}

func TestWildcards(t *testing.T) {
	wantMatches(t, `match: {headers: {a: {wildcard: 'ab*b*\*c'}}}`, map[string]string{
		"/\na: abb*c": "surely", "/\na: ab-b-*c": "surely", "/\na: abb*c\na: x": "possibly",
		"/\na: ab*c": "never", "/\na: abbxc": "never", "/\na: xabb*c": "never",
	})
	// A backtracking matcher would not finish this.
	wantMatches(t, "match: {headers: {a: {wildcard: '"+strings.Repeat("*a", 100)+"*b'}}}", map[string]string{
		"/\na: " + strings.Repeat("a", 60_000): "never",
	})
}

func TestExcept_ExemptsOnlyWhatItSurelyCovers(t *testing.T) {
	wantMatches(t, "match: {path_prefix: /api}, except: [{path_prefix: /api/public}, {query: {a: b}}]", map[string]string{
		"/api/x": "surely", "/api/PUBLIC": "surely", "/api/public/a": "never", "/api?a=b": "never",
		"/api/public/../x": "possibly", "/api?a=b&a=c": "possibly",
	})
}

func TestPrice_IsTheHighestOfTheAlternativesThatMayApply(t *testing.T) {
	x := indexOf(t, "match: [{path_prefix: /cheap, cost: 1}, {path_prefix: /dear, cost: 9}, {}], cost: 3")
	for text, want := range map[string]uint64{"/cheap": 1, "/dear": 9, "/": 3, "/cheap/../dear": 9} {
		r := request(text)
		if matches, _ := x.Match(r); matches[0].Price(r) != want {
			t.Errorf("%s costs %d, want %d", text, matches[0].Price(r), want)
		}
	}
}

func TestAPathWithTooManyReadingsIsAnError(t *testing.T) {
	x := indexOf(t, "match: {path: /a}")
	if _, err := x.Match(request("/" + strings.Repeat("x/;a%2f/%2e%2e\\%252525252f..//", 2000))); err == nil {
		t.Error("no error")
	}
	if _, err := x.Match(request("/proxy/https%3A%2F%2Fa.test%2F" + strings.Repeat("a%2520b", 1000) + ";v=1")); err != nil {
		t.Errorf("a URL in a path: %v", err)
	}
}

// keysOf returns the combinations of the first match, like "a x, b x".
func keysOf(x *match.Index, text string) (string, error) {
	r := request(text)
	matches, err := x.Match(r)
	if err != nil || len(matches) == 0 {
		return "no match", err
	}
	combinations, err := matches[0].Combinations(r)
	if err != nil {
		return "", err
	}
	var all []string
	for i := range combinations.Len() {
		var values []string
		for k := range matches[0].Keys {
			values = append(values, combinations.Value(i, k))
		}
		all = append(all, strings.Join(values, " "))
	}
	return strings.Join(all, ", "), nil
}

func TestACookieKeepsItsCommas(t *testing.T) {
	x := indexOf(t, "per: {c: {cookie: sid}}")
	const id = "0123456789abcdef"
	for header, want := range map[string]string{
		"a=b; sid=v2,alice; c=d":          "v2,alice",
		`sid="v2,alice,"`:                 "v2,alice,",
		`sid={"version":20261,"id":"al"}`: `{"version":20261,"id":"al"}`,
		"sid=" + id[1:] + ",x":            id[1:] + ",x",
		"sid,x":                           "",
		// A backend may take the comma for a separator.
		"sid=" + id + ",x":    id + ", " + id + ",x",
		`sid="` + id + `",x`:  id + ", " + id + `",x`,
		"a=b, sid=v2,alice":   "v2,alice",
		"sid=v2,alice,sid=me": "me, v2,alice",
	} {
		if got, err := keysOf(x, "/\ncookie: "+header); got != want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", header, got, err, want)
		}
	}
}

func TestARepeatedKeyGivesEachCombination(t *testing.T) {
	x := indexOf(t, "per: {a: {header: a}, b: {header: b}}")
	for text, want := range map[string]string{
		"/\na: 1\nb: x":             "1 x",
		"/\na: 1,2\nb: x":           "1,2 x",
		"/\na: 1\na: 1\nb: x":       "1 x",
		"/\na: \na: 1\nb: x":        "1 x",
		"/\na: 2\na: 1\nb: x\nb: y": "1 x, 2 x, 1 y, 2 y",
		"/\na: 1":                   "1 ",
	} {
		if got, err := keysOf(x, text); got != want || err != nil {
			t.Errorf("%q: %q, %v, want %q", text, got, err, want)
		}
	}
	if _, err := keysOf(x, "/\na: 0\na: 1,2,3,4,5,6,7,8,9\nb: x\nb: y"); err == nil || strings.Contains(err.Error(), "1,2") {
		t.Errorf("22 combinations: got %v, want an error without the values", err)
	}
}

func TestUsed_ScalesAndThenRoundsUp(t *testing.T) {
	header := match.Attribute{Source: match.ResponseHeader, Field: "x-used"}
	for text, want := range map[string]any{
		"7": 700, " 0.07 ": 7, "0.071": 8, "0.00000004": 1, "0": 0, "1e3": 100_000, "1e300": 900_000_000_000,
		"": false, "-1": false, "NaN": false, "Inf": false, "0x10": false, "1,5": false, "7 tokens": false,
	} {
		var got any
		got, ok := request("/\n" + header.Key() + "=" + text).Used(&match.Usage{Attribute: header, Times: 100_000_000})
		if !ok {
			got = false
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

func FuzzMatch(f *testing.F) {
	f.Add("a.test", "/api/%2e%2e/ocr;a", "free,x")
	x := indexOf(f, "match: {path_prefix: /ocr, hosts: ['*.test']}, per: {a: {header: a}}", "match: {headers: {a: free}}")
	f.Fuzz(func(t *testing.T, host, path, header string) {
		r := &match.Request{Host: host, Path: path}
		r.Set("header.a", header)
		matches, _ := x.Match(r)
		for _, m := range matches {
			if c, err := m.Combinations(r); err == nil && c.Len() < 1 {
				t.Error("no combination")
			}
		}
	})
}

// The time must not grow with the number of policies.
func BenchmarkMatch(b *testing.B) {
	for _, n := range []int{1, 1000} {
		var policies []string
		for i := range n {
			policies = append(policies, fmt.Sprintf("match: {path_prefix: /api/s%d, methods: [GET]}", i))
		}
		x, r := indexOf(b, policies...), request("api.test/api/s0/items")
		b.Run(fmt.Sprint(n, " policies"), func(b *testing.B) {
			for b.Loop() {
				if matches, _ := x.Match(r); len(matches) != 1 {
					b.Fatal(matches)
				}
			}
		})
	}
}

func TestHeaderLists_MayHaveSpacesAroundTheirCommas(t *testing.T) {
	wantMatches(t, "match: {headers: {a: export}}", map[string]string{
		"/\na: beta, export": "possibly", "/\na: export \t,beta": "possibly", "/\na: x,\t export , y": "possibly",
		"/\na: x, export\na: y": "possibly", "/\na: beta export": "never", "/\na: beta, export x": "never",
	})
	wantMatches(t, "except: {headers: {a: export}}", map[string]string{
		"/\na: export": "never", "/\na: beta, export": "possibly", "/\na: export, export": "possibly",
	})
}
