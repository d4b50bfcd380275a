package main

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Two installations share a Redis. One of them looks at a bucket that denies, and makes it new.
func TestBucket_ShowsAndResets(t *testing.T) {
	t.Parallel()
	redis, policies := labtest.NewServer(t, lab.Config{}), policyFile(t, mesh)
	redis.SetUser("mine", "s3cret", "~mine:rl:*", "+evalsha", "+script|load", "+ping", "+role", "+time", "+get", "+set")
	flags := []string{"--policies", policies, "--redis", redis.URL()}
	mine := append(flags, "--redis-key-prefix", "mine:", "--redis-username", "mine", "--redis-password-file", passwordFile(t, "s3cret"))
	conn := dial(t, startServe(t, nil, append(mine, kit.Budget(kit.RedisTimeout))...).GRPC, nil)
	other := dial(t, startServe(t, nil, append(flags, kit.Budget(kit.RedisTimeout))...).GRPC, nil)
	for _, want := range []string{"ALLOWED", "ALLOWED", "RATE_LIMITED"} {
		mustDecide(t, conn, "pdftalk.ingest", tenant, want)
	}
	mustDecide(t, other, "pdftalk.ingest", tenant, "ALLOWED")

	command := append([]string{"bucket"}, append(mine, "--domain", "mesh", "endpoint_id=pdftalk.ingest", "tenant="+tenant)...)
	got := ratelimit(t, command...)
	if got.code != 0 || !strings.HasPrefix(got.out, "mine:rl:v1:{") || !strings.Contains(got.out, "2 per hour, sliding window  0 of 2  0     ") {
		t.Errorf("an empty bucket is shown as:\n%s%s", got.out, got.errOut)
	}
	if got = ratelimit(t, append(command, "--reset")...); got.code != 0 || !strings.Contains(got.out, "2 of 2") {
		t.Fatalf("the bucket could not be reset:\n%s%s", got.out, got.errOut)
	}
	if got = ratelimit(t, command...); got.code != 0 || !strings.Contains(got.out, "2 of 2") {
		t.Errorf("a new bucket is shown as:\n%s%s", got.out, got.errOut)
	}
	labtest.Eventually(t, "the service admits again", func() bool {
		answer, err := ask(t.Context(), conn, "pdftalk.ingest", tenant)
		return err == nil && decision(answer) == "ALLOWED"
	})
}

// Two of three documents are read. The commands, the page and the log say so in the same words.
func TestRunning_IsShown(t *testing.T) {
	t.Parallel()
	redis, policies := labtest.NewServer(t, lab.Config{}), policyFile(t, strings.Replace(mesh, "limit: 2, window: 1h}",
		"limit: 20, window: 1h}\n    running: {limit: 3, for_at_most: 10min}", 1))
	s := startServe(t, nil, "--policies", policies, "--redis", redis.URL(), kit.Budget(kit.RedisTimeout))
	conn := dial(t, s.GRPC, nil)
	mustDecide(t, conn, "pdftalk.ingest", tenant, "ALLOWED")
	mustDecide(t, conn, "pdftalk.ingest", tenant, "ALLOWED")

	const words = "concurrency limit of 3, slot TTL 10 minutes"
	const both = "  limit             20 per hour, sliding window\n                    " + words + "\n"
	descriptor := []string{"--policies", policies, "--domain", "mesh", "endpoint_id=pdftalk.ingest", "tenant=" + tenant}
	bucket := append([]string{"bucket", "--redis", redis.URL()}, descriptor...)
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"check", policies}, both + "  cost in tokens    1 to 20\n  if Redis is down  denies requests\n"},
		{append([]string{"explain"}, descriptor...), both},
		{append([]string{"explain"}, descriptor...), ":pdftalk.ingest:1:running\n"},
		{bucket, "20 per hour, sliding window  18 of 20  0 "},
		{bucket, words + "  2        "},
		{append(bucket, "--reset"), words + "  0        0s\n"},
	} {
		if got := ratelimit(t, c.args...); got.code != 0 || !strings.Contains(got.out, c.want) {
			t.Errorf("%s does not say %q:\n%s%s", c.args[0], c.want, got.out, got.errOut)
		}
	}
	if _, page := s.get(t, "/policy?domain=mesh&id=pdftalk.ingest"); !strings.Contains(page, words) {
		t.Errorf("the page does not say %q:\n%s", words, page)
	}
	for _, reason := range []string{"ALLOWED", "ALLOWED", "ALLOWED", "RATE_LIMITED"} {
		mustDecide(t, conn, "pdftalk.ingest", tenant, reason)
	}
	s.awaitLog(t, map[string]any{"message": "request denied", "limit": "3 running at once"})
}

func TestShadow_IsShownBesideTheEnforcedPolicy(t *testing.T) {
	t.Parallel()
	redis, policies := labtest.NewServer(t, lab.Config{}), policyFile(t, mesh+`  - endpoint_id: trial
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant, value: acme}]
    sliding_window: {limit: 1, window: 1h}
    fail_mode: fail_closed
    shadow: true
`)
	s := startServe(t, nil, "--policies", policies, "--redis", redis.URL(), kit.Budget(kit.RedisTimeout))
	conn := dial(t, s.GRPC, nil)
	for _, want := range []string{"ALLOWED", "ALLOWED", "RATE_LIMITED"} {
		mustDecide(t, conn, "pdftalk.ingest", "acme", want)
	}
	descriptor := []string{"--policies", policies, "--domain", "mesh", "endpoint_id=pdftalk.ingest", "tenant=acme"}
	bucket := append([]string{"bucket", "--redis", redis.URL()}, descriptor...)
	for _, c := range []struct {
		args []string
		want string
	}{
		{append([]string{"explain"}, descriptor...), "matches policy pdftalk.ingest\\s.*:pdftalk.ingest:1.*matches shadow policy trial\\s.*:trial:1"},
		{bucket, ":pdftalk.ingest:1.*0 of 2.*:trial:1.*0 of 1"},
		{append(bucket, "--reset"), ":pdftalk.ingest:1.*2 of 2.*:trial:1.*1 of 1"},
	} {
		if got := ratelimit(t, c.args...); got.code != 0 || !regexp.MustCompile("(?s)"+c.want).MatchString(got.out) {
			t.Errorf("%s does not say %q:\n%s%s", c.args[0], c.want, got.out, got.errOut)
		}
	}
}

const lookupPolicies = `domain: mesh
policies:
  - endpoint_id: api
    match: {path_prefix: /api}
    per: {tenant: {header: x-key}, plan: {header: x-plan, shared: true, if_missing: share}}
    sliding_window: {limit: 2, window: 1d}
    fail_mode: fail_open
  - {endpoint_id: pool, match: {path_prefix: /api}, per: {tenant: {header: x-key, shared: true}}, ` + inlineDaily + `}
  - {endpoint_id: guests, match: {path: /guests}, per: {user: {header: x-user, if_missing: share}}, ` + inlineDaily + `}
  - {endpoint_id: optional, match: {path: /optional}, per: {user: {header: x-user, if_missing: skip}}, ` + inlineDaily + `}
  - {endpoint_id: login, match: {path: /login}, per: {ip: {client_address: true}}, ` + inlineDaily + `}
  - {endpoint_id: abc, descriptor: [{key: a}, {key: b}, {key: c}], ` + inlineDaily + `}
  - {endpoint_id: cba, descriptor: [{key: c}, {key: b}, {key: a}], ` + inlineDaily + `}
  - {endpoint_id: free, descriptor: [{key: a}], always: admit}
overrides: [{when: {tenant: friend}, always: admit}, {when: {tenant: abuser}, always: deny}]
`

const inlineDaily = "sliding_window: {limit: 9, window: 1d}, fail_mode: fail_open"

var saysAllowed = regexp.MustCompile(`allow(ed|s)?\b`)

// The steps run in order, so those that show usage also prove that no rejected reset has changed it.
func TestBucket_FindsACustomerOrNamesWhatIsMissing(t *testing.T) {
	t.Parallel()
	flags := []string{"--redis", labtest.NewServer(t, lab.Config{}).URL(), "--policies", policyFile(t, lookupPolicies)}
	_, address := startAPI(t, flags...)
	for _, path := range []string{"/api", "/api", "/guests"} {
		fetch(t, http.MethodPost, "http://"+address+"/v1/check",
			`{"domain": "mesh", "request": {"method": "GET", "url": "`+path+`", "headers": {"x-key": "acme"}}}`)
	}
	const request = "GET /api -H x-key:acme -H x-plan:free"
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"tenant=acme plan=free endpoint_id=api", 0, "0 of 2"},
		{"tenant=acme plan=free endpoint_id=api --limit 5/d", 0, "3 of 5"},
		{"tenant=acme plan=free endpoint_id=api --limit 5/d --reset", 1, "give endpoint_id=api plan=VALUE tenant=VALUE"},
		{"endpoint_id=api plan=free --reset", 1, `take:\n  api: endpoint_id=api plan=VALUE tenant=VALUE \(tenant is missing\)`},
		{"endpoint_id=api tenant=acme", 1, "plan is missing"},
		{"endpoint_id=api tenat=acme plan=free", 1, `tenant is missing, leave out "tenat"`},
		{"endpoint_id=api tenant=acme tenant=other plan=free --reset", 1, `leave out "tenant"`},
		{"endpoint_id=apy tenant=acme plan=free", 1, "take:\n  api: [^\n]*endpoint_id has another value"},
		{"tenant=acme plan=free --json", 1, "take:\n  api: [^\n]*endpoint_id is missing"},
		{"endpoint_id=api tenant=acme --limit 5/d", 1, "plan is missing"},
		{"a=1 b=2 --limit 5/d", 0, "5 of 5.*no policy matches.*c is missing"},
		{"tenant=friend", 1, "endpoint_id is missing"},
		{"tenant=abuser", 0, "always deny"},
		{"a=1", 1, "b is missing, c is missing"},
		{"c=3 b=2 a=1", 0, ":cba:"},
		{"b=2 a=1 c=3 --reset", 1, "several policies"},
		{"endpoint_id=api plan=free tenant=", 1, "tenant is empty"},
		{"endpoint_id=optional user=", 1, "user is empty"},
		{"endpoint_id=api plan=free tenant=acme -H x-key:other", 2, "need a method and a URL"},
		{request + " --reset", 2, "--reset: needs KEY=VALUE"},
		{request, 0, "^endpoint_id=api plan=free tenant=acme\n.*0 of 2.*\n\nendpoint_id=pool tenant=acme\n.*7 of 9"},
		{request + " --json", 0, `"policy": "api".*"remaining": 0.*"policy": "pool"`},
		{"GET /api -H x-key:acme", 1, "0 of 2.*api: the request has no header x-plan"},
		{"GET /api -H x-kye:acme", 1, "api: denies a request without tenant.*no header x-key"},
		{"GET /guests", 1, "8 of 9.*for requests without user.*no header x-user"},
		{"GET /optional", 1, "no header x-user"},
		{"GET /login", 1, "no client_address"},
		{"GET /login --client-address 192.0.2.7 -H x-key:abuser", 0, `9 of 9.*always deny.*mesh.yaml:\d+`},
		{"GET /other", 1, "not checked: .*x-key.*no policy covers.*\n  api: "},
		{"GET /login --client-address 192.0.2.7", 0, "9 of 9.*not checked: .*add -H 'x-key: VALUE'"},
		{"tenant=acme endpoint_id=api --reset", 0, "2 of 2"},
		{"tenant=acme endpoint_id=api plan= --reset", 0, "2 of 2"},
		{request, 0, "2 of 2.*7 of 9"},
		{"endpoint_id=pool tenant=acme --reset", 0, "9 of 9.*warning: all values of tenant share"},
		{"endpoint_id=guests user= --reset", 0, "9 of 9.*warning: user is empty, and all requests without it share"},
		{"endpoint_id=pool tenant=acme --reset --shared", 0, "9 of 9[ 0s]*\nwarning: there was no usage[^\n]*\n$"},
	} {
		got := ratelimit(t, slices.Concat([]string{"bucket"}, flags, strings.Fields(c.args))...)
		text := got.out + got.errOut
		if got.code != c.code || !regexp.MustCompile("(?s)"+c.want).MatchString(text) || saysAllowed.MatchString(text) {
			t.Errorf("%s: want exit code %d and %q, got %d:\n%s", c.args, c.code, c.want, got.code, text)
		}
	}
}

// The steps run in order. The last but one shows that the others have missed the bucket.
func TestBucket_WarnsIfAResetFindsNothing(t *testing.T) {
	t.Parallel()
	redis, policies := labtest.NewServer(t, lab.Config{}).URL(), policyFile(t, mesh)
	s := startServe(t, nil, "--redis", redis, "--policies", policies, "--budget", "5s")
	kit.AwaitPage(t, s.Admin, "/state", `"id_since"`)
	_, err := ask(t.Context(), dial(t, s.GRPC, nil), "pdftalk.ingest", "acme")
	kit.Check(t, err)
	for _, c := range []struct {
		args  string
		warns bool
	}{
		{"tenant=Acme", false},
		{"tenant=Acme --reset", true},
		{"tenant=Acme --reset --json", true},
		{"tenant=acme --reset --redis " + redis + "/1", true},
		{"tenant=acme --reset --redis-key-prefix other", true},
		{"tenant=acme --reset", false},
		{"tenant=acme --reset", true},
	} {
		got := ratelimit(t, append([]string{"bucket", "--policies", policies, "--redis", redis, "endpoint_id=pdftalk.ingest"},
			strings.Fields(c.args)...)...)
		if got.code != exitOK || strings.Contains(got.errOut, "warning: there was no usage to reset") != c.warns ||
			json.Valid([]byte(got.out)) != strings.Contains(c.args, "--json") {
			t.Errorf("%s: want a warning %t, got %+v", c.args, c.warns, got)
		}
	}
}

// The steps run in order.
func TestBucket_ReachesEveryBucketThatARangeCanMean(t *testing.T) {
	t.Parallel()
	flags := []string{"--redis", labtest.NewServer(t, lab.Config{}).URL(), "--policies", policyFile(t, lookupPolicies)}
	_, address := startAPI(t, flags...)
	for _, ip := range []string{"192.0.2.7", "192.0.2.7", "192.0.2.7/32", "192.0.2.0/24", "2001:db8::/48", "2001:db8::1"} {
		fetch(t, http.MethodPost, "http://"+address+"/v1/check", `{"domain": "mesh", "descriptors": [{"entries": [
			{"key": "endpoint_id", "value": "login"}, {"key": "ip", "value": "`+ip+`"}]}]}`)
	}
	for _, c := range []struct{ args, want string }{
		{"ip=192.0.2.0/24", "8 of 9.*not checked: the buckets of the addresses in 192.0.2.0/24"},
		{"ip=192.0.2.0/24 --reset", "9 of 9.*warning: not reset: the buckets of the addresses in 192.0.2.0/24"},
		{"ip=2001:db8::/48", "8 of 9"},
		{"ip=192.0.2.7/32", "ip=192.0.2.7\n.*7 of 9.*ip=192.0.2.7/32.*8 of 9"},
		{"ip=192.0.2.7/33 --reset", "warning: not reset: the bucket of any client, because 192.0.2.7/33 is not an address"},
		{"ip=192.0.2.7/32 --reset", "9 of 9.*9 of 9[ 0s]*\n$"},
		{"ip=192.0.2.7", "9 of 9"},
		{"ip=2001:db8::/64", "^rl:[^=]*8 of 9"},
		{"ip=2001:db8::5/128 --reset", "9 of 9"},
		{"ip=2001:db8::1", "9 of 9"},
	} {
		got := ratelimit(t, slices.Concat([]string{"bucket"}, flags, strings.Fields("endpoint_id=login "+c.args))...)
		if text := got.out + got.errOut; got.code != exitOK || !regexp.MustCompile("(?s)"+c.want).MatchString(text) {
			t.Errorf("%s: want %q, got exit code %d:\n%s", c.args, c.want, got.code, text)
		}
	}
}

// showsBucket tells whether the command finds a bucket from which one of two tokens was taken.
func showsBucket(t *testing.T, login lab.Login, tenant string, flags ...string) {
	t.Helper()
	got := ratelimit(t, append(append([]string{
		"bucket", "--policies", policyFile(t, mesh), "--redis-username", login.Username,
		"--redis-password-file", passwordFile(t, login.Password), "--domain", "mesh",
	}, flags...), "endpoint_id=pdftalk.ingest", "tenant="+tenant)...)
	if got.code != 0 || !strings.Contains(got.out, "1 of 2") {
		t.Errorf("the bucket is shown as:\n%s%s", got.out, got.errOut)
	}
}

func passwordFile(t *testing.T, password string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(path, []byte(password), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestLookUp_ByAPathNamesThePoliciesForHosts(t *testing.T) {
	t.Parallel()
	const limit = "sliding_window: {limit: 9, window: 1h}, fail_mode: fail_closed"
	policies := policyFile(t, "{domain: mesh, policies: [{endpoint_id: all, match: {}, "+limit+"}, "+
		"{endpoint_id: exports, match: {hosts: [a.test], path: /export}, "+limit+"}]}")
	for _, command := range [][]string{{"explain"}, {"bucket", "--redis", labtest.NewServer(t, lab.Config{}).URL()}} {
		for header, want := range map[string]bool{"accept: */*": true, "host: b.test": false} {
			got := ratelimit(t, append(command, "--policies", policies, "GET", "/export", "-H", header)...)
			if strings.Contains(got.errOut, "not checked: the rules of policy exports") != want || got.code != 0 {
				t.Errorf("%s with %s: %+v", command[0], header, got)
			}
		}
	}
}
