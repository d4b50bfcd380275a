package generate_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// The tests of this file send the same requests to the service and to the outage rules, and want the same answers.

const (
	longPath = "/api/v1/workspaces/{id}/assistants/messages/statistics"
	safari   = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/17.4 Safari/605.1.15"
	applebot = `{wildcard: "Mozilla/5.0 (*) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/* (Applebot/*"}`
)

func withID(id string) string { return strings.Replace(longPath, "{id}", id, 1) }

// onHost sends a request whose headers follow on further lines. Each case has a host of its own.
func (s *stack) onHost(i int, want, request string) {
	s.t.Helper()
	lines := strings.Split(request, "\n")
	method, _, path := split(lines[0])
	s.statuses(want, fmt.Sprintf("%s h%d.test%s", method, i, path), lines[1:]...)
}

// onHostOnly puts the host of a case in place of each $H.
func onHostOnly(i int, fields string) string {
	return fmt.Sprintf("endpoint_id: p%d, ", i) + strings.ReplaceAll(fields, "$H", fmt.Sprintf("hosts: [h%d.test]", i))
}

func TestOutageRulesChargeOnlyTheFirstMappingThatMatches(t *testing.T) {
	t.Parallel()
	cases := []struct{ fields, request, want string }{
		{"match: [{$H, path: /api/status, cost: 1}, {$H, path_prefix: /api, cost: 3}]", "/API/status/", "200 200 200 200 429"},
		{"match: [{$H, path: /api/status, cost: 1}, {$H, path_prefix: /api, cost: 3}]", "/api/other", "200 429"},
		{"match: [{$H, path_prefix: /a, cost: 1}, {$H, path_prefix: /b, cost: 3}, {$H, cost: 2}]", "/a/../b", "200 429"},
		{"match: [{$H, methods: [POST], cost: 2}, {$H}]", "POST /", "200 200 429"},
		{"match: [{$H, headers: {x-plan: pro}}, {$H, query: {a: b}, cost: 4}], cost: 2", "/?a=b\nx-plan: pro", "200 200 429"},
	}
	var policies []string
	for i, c := range cases {
		policies = append(policies, onHostOnly(i, c.fields+", "+daily(4)+failOpen))
	}
	s := start(t, file(policies...))
	for i, c := range cases {
		s.onHost(i, c.want, c.request)
	}
	s.killService()
	for i, c := range cases {
		if strings.Contains(c.request, "..") { // It is charged for each mapping that it may match.
			c.want = "429"
		}
		s.onHost(i, c.want, c.request)
	}
}

func TestOutageRulesGiveEachOrdinaryKeyItsBucket(t *testing.T) {
	t.Parallel()
	const inPath, uuid = "{path_param: id}", "0c9e6679-7425-40de-944b-e07fc1f90ae"
	cases := []struct {
		match, key string
		buckets    [][]string // The requests in each list share a bucket.
	}{
		{"{$H, path: '/docs/{id}'}", inPath, [][]string{
			{"/docs/" + uuid + "1"},
			{"/docs/" + uuid + "2"},
			{"/docs/0"},
			{"/docs/0.5"},
			{"/docs/_a"},
			{"/docs/cus_Qrs1"},
			{"/docs/cus_Qrs2"},
			{"/docs/" + strings.ToUpper(uuid) + "3"},
			{"/docs/E%40b.test"},
			{"/docs/.env"},
			{"/docs/a@b.test"},
			{"/docs/c%40b.test"},
			{"/docs/d%40b.test"},
			{"/docs/007", "/docs/07", "/docs/+7"},
		}},
		{"[{$H, path: '/orders/{id}'}, {$H, path: '/orders/archive/{id}'}]", inPath, [][]string{
			{"/orders/archive/1", "/orders/1/?a=/b"}, {"/orders/archive/2"}, {"/orders/archive"},
		}},
		{"[{$H, path: '/orders/archive/{id}'}, {$H, path_prefix: '/orders/{id}'}]", inPath, [][]string{
			{"/orders/archive/A"}, {"/orders/archive/B\n" + from + "192.0.2.1"}, {"/orders/archive"},
		}},
		{"[{$H, path_prefix: '/orders/{id}', methods: [POST]}, {$H, path: '/orders/archive/{id}'}]", inPath, [][]string{
			{"/orders/archive/1"}, {"/orders/archive/2"}, {"POST /orders/3/a", "POST /orders/3/b"},
		}},
		{"[{$H, path_prefix: '" + longPath + "'}, {$H, path: '/api/v1/workspaces/{a}/assistants/sessions/{id}.json'}]", inPath, [][]string{
			{withID("1"), withID("1") + "/more", strings.ToUpper(withID("1")), "/api/v1/workspaces/2/assistants/sessions/1.json"},
			{withID("2")},
			{withID(uuid)},
			{withID("03"), withID("003")},
		}},
		{"{$H, path: '/assistants/{id...}/workspaces/sessions/messages/{n}'}", inPath, [][]string{
			{"/assistants/a/b/workspaces/sessions/messages/1", "/assistants/a/b/workspaces/sessions/messages/2"},
			{"/assistants/a/c/workspaces/sessions/messages/1"},
		}},
		{"{$H}", "{query: 'u[id]'}", [][]string{
			{"/?u[id]=a%40b.test", "/?u%5Bid%5D=a%40b.test"}, {"/?u[id]=c%40b.test"}, {"/?u[id]=d@b.test"}, {"/?u[id]=a+b"},
		}},
		{"{$H}", "{cookie: sid}", [][]string{{"/\ncookie: sid=s%3Aa.b%2Bc"}, {"/\ncookie: sid=s%3Ad.e%2Ff"}}},
		{"{$H}", "{header: user-agent}", [][]string{{"/\nuser-agent: " + safari}, {"/\nuser-agent: a (b, c)"}}},
	}
	var policies []string
	for i, c := range cases {
		policies = append(policies, onHostOnly(i, "match: "+c.match+", per: {k: "+c.key+"}, "+daily(1)+failOpen))
	}
	s := start(t, file(policies...))
	inEveryState(s, func(bool) {
		for i, c := range cases {
			for _, requests := range c.buckets {
				s.onHost(i, "200", requests[0])
				for _, request := range requests {
					s.onHost(i, "429", request)
				}
			}
		}
	})
}

func TestOutageRulesGiveEachChoiceOfCapitalsItsBucket(t *testing.T) {
	t.Parallel()
	s := start(t, file(onHostOnly(0, "match: {$H, path: '/docs/{id}'}, per: {k: {path_param: id}}, "+daily(1)+failOpen)))
	inEveryState(s, func(hasService bool) {
		s.onHost(0, "200", "/docs/ann")
		for _, path := range []string{"/docs/Ann", "/docs/ANN"} {
			if !hasService {
				s.onHost(0, "200", path)
			}
			s.onHost(0, "429", path)
		}
	})
}

func TestOutageRulesMatchLongAndEscapedValues(t *testing.T) {
	t.Parallel()
	const agent, word = "/\nuser-agent: ", "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet+xml"
	cases := []struct {
		match        string
		covered, not []string
		// isUnsure is true if the exception cannot be exact, so that it does not exempt from a policy that fails closed.
		isUnsure bool
	}{
		{"headers: {user-agent: " + applebot + "}", []string{agent + safari + " (Applebot/0.1)"}, []string{agent + safari, agent + "x (Applebot/0.1) " + safari}, true},
		{"headers: {x-a: " + long + "}", []string{"/\nx-a: " + long}, []string{"/\nx-a: " + long + "2"}, false},
		{"path: '" + longPath + "'", []string{withID("7")}, []string{"/api/v1/workspaces/7", withID("7") + "/a", withID("7/8")}, false},
		{"path_prefix: '" + longPath + "'", []string{withID("7"), withID("7") + "/a"}, []string{"/api/v1/workspaces/7/a/b/c", withID("7") + "s"}, false},
		{"query: {f: pdf}", []string{"/?f=pdf", "/?f=%70df"}, []string{"/?f=text%2Fcsv", "/?f=a+b", "/?f=%64oc", "/?f=a=pdf"}, false},
		{"query: {f: ['text/csv', 'a b', 'c+d', 5%, é]}", []string{"/?f=text/csv", "/?f=text%2fcsv", "/?f=a+b", "/?f=a%20b", "/?f=c%2Bd", "/?f=5%25", "/?f=%C3%A9"}, []string{"/?f=text%2Fxml", "/?f=c+d", "/?f=a%2Bb"}, false},
		{"query: {f: {wildcard: 'image/*', ignore_case: true}}", []string{"/?f=Image%2Fsvg%2Bxml", "/?f=image/a+b"}, []string{"/?f=text%2Fcsv"}, false},
		{"query: {f: '" + word + "'}", []string{"/?f=" + strings.NewReplacer("/", "%2F", "+", "%2B").Replace(word)}, []string{"/?f=application%2Fxml", "/?f=" + word}, false},
	}
	var policies []string
	for i, c := range cases {
		policies = append(policies,
			onHostOnly(4*i, "match: {$H, "+c.match+"}, "+daily(0)+failOpen),
			onHostOnly(4*i+1, "match: {$H}, except: {"+c.match+"}, "+daily(0)+failOpen),
			onHostOnly(4*i+2, "match: {$H, "+c.match+"}, "+daily(0)),
			onHostOnly(4*i+3, "match: {$H}, except: {"+c.match+"}, "+daily(0)))
	}
	s := start(t, file(policies...))
	check := func(closed string) {
		for i, c := range cases {
			exempt := "200"
			if c.isUnsure && closed == "503" {
				exempt = closed
			}
			for _, request := range c.covered {
				for j, want := range []string{"429", "200", closed, exempt} {
					s.onHost(4*i+j, want, request)
				}
			}
			for _, request := range c.not {
				for j, want := range []string{"200", "429", "200", closed} {
					s.onHost(4*i+j, want, request)
				}
			}
		}
	}
	check("429")
	s.killService()
	check("503")

	_, stderr, err := s.run("generate", "envoy", "--service", s.service.GRPC)
	if err != nil || strings.Count(stderr, "warning: while the service is down") != 1 || !strings.Contains(stderr, "warning: while the service is down, p3 (") {
		t.Errorf("want one warning of the outage, for p3: %v\n%s", err, stderr)
	}
}

func TestOutageRulesExemptARepeatedHeaderOnlyIfBothValuesAreExempt(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: all, match: {}, except: {headers: {x-a: [b, {wildcard: 'c*'}]}}, "+daily(0)))
	check := func(denied string) {
		s.statuses("200", "/", "x-a: b", "x-a: cd")
		s.statuses(denied, "/", "x-a: b,cd")
		s.statuses(denied, "/", "x-a: b", "x-a: d")
		s.statuses(denied, "/", "x-a: d", "x-a: b")
		s.statuses(denied, "/", "x-a: b,c", "x-a: b")
	}
	check("429")
	s.killService()
	check("503")
}

func TestOutageRulesReplaceNoPolicyForACookieThatTheServiceDoesNotRead(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: guest, match: {}, "+daily(99),
		"endpoint_id: user, match: {}, per: {k: {cookie: sid, if_missing: skip}}, replaces: [guest], "+daily(99)+failOpen))
	s.killService()
	s.statuses("200", "/", "cookie: sid=[1"+strings.Repeat(",1", 1000)+"]")
	s.statuses("503", "/", "cookie: sid=a"+strings.Repeat(",", 4096))
	s.statuses("503", "/", "cookie: sid=a"+strings.Repeat(",a", 4096))
}

func TestOutageRulesFindARepeatedKeyBesideAnotherThatIsMissing(t *testing.T) {
	t.Parallel()
	replacer := func(name string) string {
		return fmt.Sprintf("endpoint_id: %s, match: {path: /%[1]s}, per: {k: {header: x-%[1]s, if_missing: skip}}, replaces: [guest], ", name) +
			daily(99) + failOpen
	}
	s := start(t, file("endpoint_id: guest, match: {}, "+daily(99), replacer("a"), replacer("b")))
	s.killService()
	for _, name := range []string{"a", "b"} {
		s.statuses("200", "/"+name, "x-"+name+": ann")
		s.statuses("503", "/"+name, "x-"+name+": ann", "x-"+name+": bob")
	}
}

// Envoy accepts a query that is not ASCII only over HTTP/2.
func TestOutageRulesReplaceAPolicyForOneParameterWithAnyCharacters(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: guest, match: {}, "+daily(0),
		"endpoint_id: user, match: {}, per: {k: {query: key, if_missing: skip}}, replaces: [guest], "+daily(99)+failOpen))
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	check := func(denied int) {
		for query, want := range map[string]int{
			"key=René": http.StatusOK, `key={"id":1,"v":2}`: http.StatusOK, "key=é&key=b": denied, "key=é&%6Bey=b": denied,
		} {
			request := must(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.addr+"/?"+query, nil))
			response := must(transport.RoundTrip(request))
			response.Body.Close()
			if response.StatusCode != want {
				t.Errorf("%s: got %d, want %d", query, response.StatusCode, want)
			}
		}
	}
	check(http.StatusTooManyRequests)
	s.killService()
	check(http.StatusServiceUnavailable)
}

func TestOutageRulesReplaceAPolicyWhenTheServiceDoes(t *testing.T) {
	t.Parallel()
	const preflight, cookie = "OPTIONS /\naccess-control-request-method: GET", "/\ncookie: "
	longName := strings.Repeat("session", 8)
	oneCookie := []string{
		cookie + `sid={"id":1,"v":2}`, cookie + `sid={"user":"0123456789abcdef","key":"dGVzdA=="}; a=b`,
		cookie + `sid=j:{"id":1}`, cookie + "sid=%5B0123456789abcdef,2%5D", cookie + "sid=Ann Lee", cookie + "sid=René",
		cookie + `sid="Lee, Ann"`, cookie + "sid=a=1,,b=2", cookie + "a=b\ncookie: sid=c",
	}
	severalCookies := []string{
		cookie + "sid=Ann Lee; sid=René", cookie + `sid={"id":1, sid =b}`, cookie + "sid=a,\u00a0sid=b",
		cookie + `sid=j:{"id":"0123456789","v":2}`, cookie + "sid=éééééééé,a",
	}
	cases := []struct {
		fields        string
		replaces, not []string
	}{
		{"match: {$H, path: /login}", []string{"/login", "/Login/"}, []string{"/login/a"}},
		{"match: {$H, path: '/a/{id}:get'}", []string{"/a/1:get/", "/a/1%3Aget"}, []string{"/a/1"}},
		{"match: {$H}, per: {k: {query: key, if_missing: skip}}", []string{"/?key=a%2Fb"}, []string{"/", "/?key=", "/?%61=1", "/?key=a&key=b"}},
		{"match: {$H}, except: {path: /a}", []string{"/a/", "/A"}, []string{"/a", "/%61"}},
		{"match: {$H}, per: {k: {header: x-a, if_missing: share}}", []string{"/", "/\nx-a: 1", preflight + "\nx-a: 1"}, []string{preflight, "/\nx-a: 1\nx-a: 2"}},
		{
			"match: {$H}, per: {k: {header: x-a, if_missing: skip}}",
			[]string{"/\nx-a: CN=a,O=shop", "/\nx-a: CN=é,O=shop", "/\nx-a: b\nx-a: b"},
			[]string{
				"/", "/\nx-a: CN=a,O=shop\nx-a: b", "/\nx-a: \nx-a: b\nx-a: c", "/\nx-a: a,b\nx-a: a,b", "/\nx-a: \nx-a: ",
				"/\nx-a: b\nx-a: b\nx-a: c",
			},
		},
		{
			"match: {$H}, per: {k: {header: authorization, if_missing: skip}}",
			[]string{"/\nauthorization: Digest username=a, nonce=b", "/\nauthorization: a\nauthorization: b"},
			[]string{"/"},
		},
		{"match: {$H}, per: {k: {query: a, if_missing: share}}", []string{"/", "/?a=", "/?a=1"}, []string{preflight, "/?a=1&a=2"}},
		{"match: {$H}, per: {k: {metadata: 'auth:user:id', if_missing: share}}", []string{"/", preflight + "\nx-user: ann"}, []string{preflight}},
		{"match: {$H}, per: {k: {jwt_claim: a.b, if_missing: share}, m: {mtls_identity: true, if_missing: share}}", []string{"/"}, []string{preflight}},
		{
			"match: {$H}, per: {k: {cookie: sid, if_missing: skip}}",
			[]string{"/\ncookie: sid=a", "/\ncookie: b=c; sid=\"a\"", "/\ncookie: sid=v2,ann"},
			[]string{"/\ncookie: sid=0123456789abcdef,ann", "/\ncookie: sid=a,sid=b", "/\ncookie: sid=", "/\ncookie: sid=\"\""},
		},
		{"match: {$H}, per: {k: {cookie: sid, if_missing: skip}}", oneCookie, severalCookies},
		{"match: {$H}, per: {k: {cookie: sid, if_missing: share}}", oneCookie, severalCookies},
		{
			"match: {$H}, per: {k: {cookie: sid, if_missing: share}}",
			[]string{cookie + `sid=""`},
			[]string{preflight + "\ncookie: sid=\"\""},
		},
		{
			"match: {$H}, per: {k: {cookie: " + longName + ", if_missing: skip}}",
			[]string{cookie + longName + `={"id":1,"v":2}`},
			[]string{cookie + longName + "=a," + longName + "=b"},
		},
	}
	var policies []string
	for i, c := range cases {
		policies = append(policies, onHostOnly(i, fmt.Sprintf("%s, replaces: [guest%d], %s%s", c.fields, i, daily(99), failOpen)),
			fmt.Sprintf("endpoint_id: guest%d, match: {hosts: [h%[1]d.test]}, %s", i, daily(0)))
	}
	s := setup{filters: userFilter}.start(t, file(policies...))
	check := func(closed string) {
		for i, c := range cases {
			for _, request := range c.replaces {
				s.onHost(i, "200", request)
			}
			for _, request := range c.not {
				s.onHost(i, closed, request)
			}
		}
	}
	check("429")
	s.killService()
	check("503")
}
