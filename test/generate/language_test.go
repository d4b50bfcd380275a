package generate_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const failOpen = ", fail_mode: fail_open"

// statuses is like want, but compares only the statuses.
func (c client) statuses(want, request string, headers ...string) (last reply) {
	c.t.Helper()
	var got []string
	for range strings.FieldsSeq(want) {
		last = c.send(request, headers...)
		got = append(got, strconv.Itoa(last.status))
	}
	if got := strings.Join(got, " "); got != want {
		c.t.Errorf("%q %.80q: got %s, want %s", request, headers, got, want)
	}
	return last
}

func TestConditionsSelectTheSameRequestsInEveryState(t *testing.T) {
	t.Parallel()
	cases := []struct {
		match        string
		covered, not []string // the rest of the path, and headers on further lines
	}{
		{"query: {format: [pdf, ps]}", []string{"?format=pdf", "?a=b&format=ps&c", "?format=x&format=pdf", "?f%6Frmat=p%64f"}, []string{"", "?format=pdfx", "?xformat=pdf", "?format"}},
		{`query: {"filter[id]": {wildcard: "a*"}}`, []string{"?filter[id]=ab", "?filter%5Bid%5d=a"}, []string{"?filter[id]=ba"}},
		{`headers: {user-agent: [curl, {wildcard: "*bot*"}]}`, []string{"\nuser-agent: curl", "\nuser-agent: a bot/1"}, []string{"", "\nuser-agent: robert"}},
		{`headers: {x-a: {wildcard: "*"}}`, []string{"\nx-a: 1"}, []string{"", "\nx-a:"}},
		{`headers: {user-agent: {wildcard: "*gptBot*", ignore_case: true}}`, []string{"\nuser-agent: a (b, c; GPTBot/1; +d)", "\nuser-agent: gptbot"}, []string{"", "\nuser-agent: gpt bot"}},
		{`headers: {x-a: [{wildcard: ké, ignore_case: true}, {wildcard: "*` + long + `*", ignore_case: true}]}`, []string{"\nx-a: Ké", "\nx-a: a, " + strings.ToUpper(long)}, []string{"\nx-a: KÉ", "\nx-a: kéx"}},
		{`query: {a: {wildcard: "b*", ignore_case: true}}, claims: {c: {wildcard: "*d", ignore_case: true}}`, []string{"?a=Bx\nc \"xD\""}, []string{"?a=xb\nc \"d\"", "?a=b\nc \"dx\""}},
		{`metadata: {"auth:user:id": [ann, {wildcard: "b*", ignore_case: true}]}`, []string{"\nx-user: ann", "\nx-user: Bob"}, []string{"", "\nx-user: Ann"}},
		{`metadata: {"auth:user:roles": ann, "auth:user:known": true, "auth:user:age": 12345678}`, []string{"\nx-user: ann"}, []string{"", "\nx-user: bob"}},
		{`headers: {x-a: "*"}`, []string{"\nx-a: *"}, []string{"\nx-a: 1"}},
		{"client_address: [10.16.0.0/12, 192.0.2.7, 2001:db8:5::/48]", []string{"\n" + from + "10.31.0.1", "\n" + from + "::ffff:192.0.2.7", "\n" + from + "2001:db8:5::9"}, []string{"", "\n" + from + "10.32.0.1", "\n" + from + "192.0.2.70", "\n" + from + "2001:db8:50::1"}},
		{"claims: {realm.roles: [admin, 7]}", []string{"\nrealm roles [\"user\",\"admin\"]", "\nrealm roles \"admin\"", "\nrealm roles 7", "\nrealm.roles \"admin\""}, []string{"", "\nrealm roles [\"admins\"]", "\nrealm \"admin\"", "\nrealm roles {\"admin\":1}"}},
		{`claims: {"https://a.test/plan": {wildcard: "free*"}, verified: true}`, []string{"\nhttps://a.test/plan \"free-1\"\nverified true"}, []string{"\nhttps://a.test/plan \"pro\"\nverified true", "\nhttps://a.test/plan \"free\"\nverified false"}},
	}
	var policies []string
	for i, c := range cases {
		policies = append(policies,
			fmt.Sprintf("endpoint_id: match%d, match: {path: /claim/match%[1]d, %s}, %s%s", i, c.match, daily(0), failOpen),
			fmt.Sprintf("endpoint_id: except%d, match: {path: /claim/except%[1]d}, except: {%s}, %s%s", i, c.match, daily(0), failOpen))
	}
	s := setup{filters: userFilter}.start(t, file(policies...))
	send := func(want, path, rest string) {
		t.Helper()
		lines := strings.Split(rest, "\n")
		s.statuses(want, path+lines[0], s.withClaims(lines[1:])...)
	}
	inEveryState(s, func(hasService bool) {
		for i, c := range cases {
			for _, rest := range c.covered {
				send("429", fmt.Sprint("/claim/match", i), rest)
				isAmbiguous := strings.Contains(rest, "format=x") || strings.Contains(rest, "f%6Frmat") && !hasService
				send(map[bool]string{false: "200", true: "429"}[isAmbiguous], fmt.Sprint("/claim/except", i), rest)
			}
			for _, rest := range c.not {
				send("200", fmt.Sprint("/claim/match", i), rest)
				send("429", fmt.Sprint("/claim/except", i), rest)
			}
		}
	})
}

func TestASpanSelectsTheSameRequestsInEveryState(t *testing.T) {
	t.Parallel()
	s := start(t, file(
		"endpoint_id: php, match: [{path: '/{file...}.php'}, {path_prefix: '/{dir...}/"+long+"'}], "+daily(0)+failOpen,
		"endpoint_id: site, match: {path_prefix: /site}, except: [{path: '/{file...}.css'}, {path: '/site/{file...}."+long+"'}, "+
			"{headers: {x-a: {wildcard: 'a*', ignore_case: true}}}], "+daily(0)+failOpen))
	inEveryState(s, func(bool) {
		for _, path := range []string{
			"/a.php", "/a/b/c.PHP/", "/a/b/c/d.php;x", "/a/b/c/d%2ephp", "/a/b.%2570hp", "/a/b.php/x/..", "/a/b/" + long + "/c",
			"/site/login;.css", "/site/login%3F.css", "/site/login?.css", "/site/a.CSS",
		} {
			s.statuses("429", path)
		}
		for _, path := range []string{"/a.phpx", "/a?b.php", "/projects/a%2Fb", "/a/b//c;d", "/a/long", "/site/a/b.css", "/site/a/b." + long} {
			s.statuses("200", path)
		}
		s.statuses("200", "/site", "x-a: A,b")
		s.statuses("429", "/site", "x-a: A,", "x-a: b")
	})
}

func TestAMetadataConditionWorksByHotReloadIfAKeyHasThatValue(t *testing.T) {
	t.Parallel()
	perUser := "endpoint_id: user, per: {user: {metadata: 'auth:user:id'}}, " + daily(9)
	s := setup{filters: userFilter}.start(t, file(perUser))
	s.reload(file(perUser, "endpoint_id: ban, match: {metadata: {'auth:user:id': bob}}, always: deny"))
	s.statuses("200", "/", "x-user: ann")
	s.statuses("429", "/", "x-user: bob")
}

// userFilter copies the header x-user to the metadata auth:user:id, beside values of other types.
const userFilter = `
- name: auth
  typed_config:
    "@type": $TYPE.filters.http.lua.v3.Lua
    default_source_code:
      inline_string: |
        function envoy_on_request(h)
          local id = h:headers():get("x-user") or ""
          h:streamInfo():dynamicMetadata():set("auth", "user", {id = id, roles = {"user", id}, known = id ~= "", age = 12345678})
        end`

func TestKeysGiveTheSameBucketsInEveryState(t *testing.T) {
	t.Parallel()
	cases := []struct {
		key, match    string
		first, second string   // two clients
		spellings     []string // of the first
	}{
		{"{path_param: id}", "[{path: '/0/users/{id}/export'}, {path_prefix: '/0/v2/u-{id}:get'}]", "/0/users/ab7/export", "/0/users/8/export", []string{"/0/users/%41B7/export", "/0/users/%61b7/export/", "/0/users/ab7;x/export", "/0/v2/u-ab7:get/x", "/0/users/x/../ab7/export"}},
		{"{path_param: id}", "{path: '/1/{id}'}", "/1/7", "/1/70", []string{"/1/007", "/1/+7"}},
		{"{query: api_key}", "{path: /2}", "/2?api_key=k1", "/2?api_key=k2", []string{"/2?a=1&api_key=k1&b", "/2?api_key=%6b1", "/2?api_key=new&api%5Fkey=k1", "/2?api_key=k1&api_key=new"}},
		{"{cookie: sid}", "{path: /3}", "/3\ncookie: sid=s1", "/3\ncookie: a=b; sid=s2", []string{"/3\ncookie: xsid=1; sid=s1; c=d", "/3\ncookie: sid=\"s1\"", "/3\ncookie: sid=%731", "/3\ncookie: sid=new\ncookie: sid=s1"}},
		{"{path_param: id}", "{path: '/8/{id...}/manifests/{ref}'}", "/8/a/b/manifests/1", "/8/a/c/manifests/1", []string{"/8/a/b/manifests/2?/manifests/3", "/8/%41/b/manifests/1", "/8/a//b/manifests/1", "/8/a/./b/manifests/1", "/8/a%2Fb/manifests/1"}},
		{"{path_param: id}", "{path_prefix: '/9/{all...}/-/{id}'}", "/9/a/b/-/c", "/9/a/b/-/d", []string{"/9/e/-/c/-/f", "/9/e/-/c/-/g"}},
		{"{path_param: id}", "{path: '/10/{id...}/" + long + "'}", "/10/a/b/" + long, "/10/a/c/" + long, nil},
		{"{client_address: true, ipv4_prefix: 24}", "{path: /11}", "/11\n" + from + "10.0.1.1", "/11\n" + from + "10.0.2.1", []string{"/11\n" + from + "10.0.1.2", "/11\n" + from + "10.0.1.3", "/11\n" + from + "64:ff9b::10.0.1.4"}},
		{"{client_address: true, ipv6_prefix: 48}", "{path: /12}", "/12\n" + from + "2001:db8:1::1", "/12\n" + from + "2001:db8:2::1", []string{"/12\n" + from + "2001:db8:1:2::1", "/12\n" + from + "2001:db8:1:3::1"}},
		{"{client_address: true, ipv6_prefix: 48}", "{path: /13}", "/13\n" + from + "64:ff9b::10.0.1.1", "/13\n" + from + "64:ff9b::10.0.1.2", nil},
		{"{client_address: true, ipv6_prefix: 128}", "{path: /14}", "/14\n" + from + "2001:db8::1", "/14\n" + from + "2001:db8::2", nil},
		{"host", "{path: /4}", "a.test/4", "b.test/4", []string{"A.test/4", "a.test.:80/4"}},
		{"{metadata: 'auth:user:id'}", "{path: /5}", "/5\nx-user: ann", "/5\nx-user: bob", nil},
		{"{jwt_claim: org.id}", "{path: /claim/6}", "/claim/6\norg id 12345671", "/claim/6\norg id 12345672", []string{"/claim/6\norg.id \"12345671\"\norg id 5"}},
		{"{jwt_claim: [org, id]}", "{path: /claim/7}", "/claim/7\norg id \"a\"", "/claim/7\norg id \"b\"", []string{"/claim/7\norg.id \"new\"\norg id \"a\""}},
	}
	var policies []string
	for i, c := range cases {
		policies = append(policies, fmt.Sprintf("endpoint_id: p%d, match: %s, per: {k: %s}, %s%s", i, c.match, c.key, daily(1), failOpen))
	}
	s := setup{filters: userFilter}.start(t, file(policies...))
	send := func(text string) int {
		lines := strings.Split(text, "\n")
		return s.send(lines[0], s.withClaims(lines[1:])...).status
	}
	inEveryState(s, func(hasService bool) {
		for _, c := range cases {
			if got := fmt.Sprint(send(c.first), send(c.first), send(c.second), send(c.second)); got != "200 429 200 429" {
				s.t.Errorf("%s, with the service %v: two clients get %s", c.key, hasService, got)
			}
			allowed := 0
			for _, text := range c.spellings {
				if send(text) != http.StatusTooManyRequests {
					allowed++
				}
			}
			// Envoy cannot normalize, so all odd spellings from one address share one more bucket.
			if allowed > 1 || allowed > 0 && hasService {
				s.t.Errorf("%s, with the service %v: %d other spellings pass", c.key, hasService, allowed)
			}
		}
	})
}

func TestACommaInACookieNeitherJoinsClientsNorExemptsFromALimit(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: api, per: {k: {cookie: sid}}, "+daily(1)))
	for _, value := range []string{"v2,ann", "v2,bob", `{"v":2,"id":"ann"}`, `{"v":2,"id":"bob"}`, "0123456789abcdef"} {
		s.want("200 0, 429", "/", "cookie: theme=dark; sid="+value+"; a=b")
	}
	s.want("429", "/", "cookie: sid=0123456789abcdef,new")
	s.want("429", "/", "cookie: sid=v2,ann; a=b,sid=new")
}

func TestAPaddedKeyIsNotTakenForAMissingOne(t *testing.T) {
	t.Parallel()
	s := start(t, file(
		"endpoint_id: query, match: {path: /query}, per: {k: {query: key, if_missing: skip}}, "+daily(9),
		"endpoint_id: cookie, match: {path: /cookie}, per: {k: {cookie: sid, if_missing: skip}}, "+daily(9),
		"endpoint_id: pdf, match: {path: /pdf, query: {key: pdf}}, "+daily(0)))
	padding := strings.Repeat("x", 9000)
	s.want("429", "/query?key=a&key="+padding)
	s.want("429", "/pdf?key=pdf&key="+padding)
	s.want("429", "/cookie", "cookie: sid=a; sid="+padding)
	s.want("200 8", "/query?key=a&other="+padding)
	s.want("200 8", "/cookie", "cookie: sid=a; other="+padding)
	s.want("200", "/cookie", "cookie: other="+padding)
}

func TestOnlyTheNamedParameterAndCookieLeaveEnvoy(t *testing.T) {
	t.Parallel()
	sent := must(os.Create(filepath.Join(t.TempDir(), "sent")))
	defer sent.Close()
	s := setup{tap: sent}.start(t, file("endpoint_id: api, per: {a: {query: key}, b: {cookie: sid}}, "+daily(9)))
	s.want("200 8", "/a?token=secret&key=named1&xkey=secret&a%5Bb%5D=secret&secret", "cookie: a=secret; sid=named2; xsid=secret", "cookie: secret")
	text := string(must(os.ReadFile(sent.Name())))
	if strings.Contains(text, "secret") || !strings.Contains(text, "named1") || !strings.Contains(text, "named2") {
		t.Errorf("Envoy has sent %q", text)
	}
}

func TestFixedCostsHoldInEveryState(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: api, match: [{path: /export, methods: [POST], cost: 5}, {path_prefix: /files}], cost: 2, "+daily(9)+failOpen))
	inEveryState(s, func(bool) {
		s.statuses("200 429", "POST /export")
		s.statuses("200 200 429", "/files/a")
		s.statuses("200", "/export")
	})
}

const login = "endpoint_id: login, match: {path: /login}, before_auth: true, " + perAddress +
	"cost: {response_status: [401, 403], estimate: 1}, sliding_window: {limit: 5, window: 10min}"

func TestOf100ParallelWrongPasswords5AreChecked(t *testing.T) {
	t.Parallel()
	s := start(t, file(login+", block_for: 1h, response: {headers: false}"))
	for i := range 8 { // Right ones are free.
		if r := s.want("200", "/login"); r.header.Get("X-Ratelimit-Limit") != "" {
			t.Errorf("the numbers show: %v", r.header)
		}
		s.awaitMetric(fmt.Sprint(`ratelimit_decision_seconds_count{answer="ok"} `, 2*(i+1)))
	}
	var checked atomic.Int64
	var clients sync.WaitGroup
	for range 100 {
		clients.Go(func() {
			if s.send("/login", "x-status: 401").status == http.StatusUnauthorized {
				checked.Add(1)
			}
		})
	}
	clients.Wait()
	if checked.Load() != 5 {
		t.Errorf("%d wrong passwords are checked, want 5", checked.Load())
	}

	kit.AwaitEnds(t, s.envoy, s.addr) // Until then the five are reservations, which start no block.
	r := s.want("429", "/login")
	if wait := must(strconv.Atoi(r.header.Get("Retry-After"))); wait < 3000 || wait > 3600 || r.header.Get("X-Ratelimit-Remaining") != "" {
		t.Errorf("got %v, want a retry-after of up to an hour and no numbers", r.header)
	}
	s.want("401", "/login", "x-status: 401", from+"192.0.2.1")

	bucket := []string{"bucket", "--redis", s.redis.URL(), "endpoint_id=login", "client=127.0.0.1"}
	if out, _, err := s.run(bucket...); !strings.Contains(out, "login: blocked for another") || err != nil {
		t.Errorf("bucket says %s, %v", out, err)
	}
	if out, _, err := s.run(append(bucket, "--reset")...); strings.Contains(out, "blocked") || err != nil {
		t.Errorf("bucket --reset says %s, %v", out, err)
	}
	s.want("200", "/login")

	s.redis.Kill()
	s.wantUnavailable("/login")
	s.killService()
	s.wantUnavailable("/login")
}

func TestALoginThatFailsOpenIsProtectedWithoutRedisAndLocksNobodyOut(t *testing.T) {
	t.Parallel()
	s := start(t, file(login+", block_for: 1h"+failOpen))
	s.redis.Kill()
	for i := range 8 {
		s.want("200", "/login")
		s.awaitMetric(fmt.Sprint(`ratelimit_decision_seconds_count{answer="ok"} `, 2*(i+1)))
	}
	for i := range 5 {
		s.want("403", "/login", "x-status: 403")
		s.awaitMetric(fmt.Sprint(`ratelimit_decision_seconds_count{answer="ok"} `, 16+2*(i+1)))
	}
	s.awaitMetric(`ratelimit_emergency_total{.*"login".*"admitted".*} 13`)
	if r := s.want("429, 429", "/login"); must(strconv.Atoi(r.header.Get("Retry-After"))) < 3000 {
		t.Errorf("got %v, want to be blocked for an hour", r.header)
	}
	s.killService()
	s.statuses("200 200 200 200 200 200", "/login") // Envoy cannot tell which logins fail.
}

func TestAFailedGRPCLoginCounts(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: login, match: {path_prefix: /private}, before_auth: true, cost: {response_status: 401, estimate: 1}, "+daily(2)))
	for _, want := range []string{"16", "16", "8"} {
		if got := s.grpcStatus("/private/Login"); got != want {
			t.Errorf("grpc-status %q, want %q", got, want)
		}
	}
	s.awaitMetric(`ratelimit_policy_tokens_total{.*} 2`)
	s.want("429", "/private")
}

func TestAnEstimateIsSettled(t *testing.T) {
	t.Parallel()
	labtest.AvoidMidnight(t, time.UTC)
	for _, source := range []string{"response_header: x-used", "response_metadata: 'llm:tokens'"} {
		s := start(t, file("endpoint_id: chat, cost: {"+source+", times: 100, estimate: 20}, fixed_window: {limit: 200, window: 12mo}"+failOpen))
		wantLeft := func(want int) {
			t.Helper()
			labtest.Eventually(t, fmt.Sprint(want, " left"), func() bool {
				out, _, _ := s.run("bucket", "--redis", s.redis.URL(), "endpoint_id=chat")
				return strings.Contains(out, fmt.Sprintf(" %d of 200", want))
			})
		}
		s.want("200 180", "/", "x-used: 0.75")
		wantLeft(125)
		s.want("200 105", "/", "x-used: 0.071")
		wantLeft(117)
		s.want("200 97", "/", "x-used: 0")
		wantLeft(117)
		for _, left := range []int{97, 77, 57, 37, 17} { // Streams that are cancelled, and so report nothing.
			s.want(fmt.Sprint("200 ", left), "/", "x-hold: yes").Close()
		}
		s.want("429", "/")
		s.killService()
		s.statuses(strings.Repeat("200 ", 99)+"200", "/", "x-used: 0") // Only ten estimates would fit.
	}
}

func TestA429HasTheBodyOfItsPolicy(t *testing.T) {
	t.Parallel()
	const json, text = `{"error": "100% used: %REQ(x)%"}`, "Slow down, <b>please</b>."
	s := start(t, file(
		"endpoint_id: json, match: {path: /json}, response: {body: '"+json+"'}, "+daily(1)+failOpen,
		"endpoint_id: text, match: {path: /text}, response: {body: '"+text+"'}, always: deny"))
	check := func() {
		s.statuses("200", "/json")
		for path, want := range map[string]string{"/json": "application/json " + json, "/text": "text/plain; charset=utf-8 " + text} {
			r := s.want("429", path)
			if got := strings.Join(r.header.Values("Content-Type"), ",") + " " + string(must(io.ReadAll(r.body))); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	}
	check()
	s.redis.Kill()
	check()
	s.killService() // Envoy's own 429 has no such body.
	s.statuses("200 429", "/json")
}
