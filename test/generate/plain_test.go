package generate_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// contour starts another Envoy, with the actions that Contour makes of `ratelimit generate contour`. Its backend tells
// in x-tenants what it has got in x-tenant. It also returns the path of its configuration.
func (s *stack) contour(flags ...string) (c client, config string) {
	s.t.Helper()
	var settings struct {
		Service struct {
			FailOpen bool `yaml:"failOpen"`
			Default  struct {
				Descriptors []struct{ Entries []map[string]any }
			} `yaml:"defaultGlobalRateLimitPolicy"`
		} `yaml:"rateLimitService"`
		Policy struct {
			Headers struct{ Set map[string]string } `yaml:"request-headers"`
		}
	}
	out, stderr, err := s.run(append([]string{"generate", "contour"}, flags...)...)
	if err != nil || yaml.Unmarshal([]byte(out), &settings) != nil {
		s.t.Fatalf("generate: %v\n%s%s", err, stderr, out)
	}
	inEnvoy := strings.NewReplacer(`"entries":`, `"actions":`, `"requestHeader":`, `"requestHeaders":`,
		`"key":`, `"descriptorKey":`, `"value":`, `"descriptorValue":`)
	var limits, headers []string
	for _, d := range settings.Service.Default.Descriptors {
		limits = append(limits, inEnvoy.Replace(string(must(json.Marshal(map[string]any{"entries": d.Entries})))))
	}
	for name, value := range settings.Policy.Headers.Set {
		headers = append(headers, fmt.Sprintf("{append_action: OVERWRITE_IF_EXISTS_OR_ADD, header: {key: %q, value: %q}}", name, value))
	}
	server := kit.Backend(s.t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Tenants", fmt.Sprintf("%q", r.Header["X-Tenant"]))
	}))
	addrs := kit.Addresses(s.t, 2)
	config = kit.TempFile(s.t, "envoy.yaml", strings.NewReplacer(
		"$LISTENER", kit.Port(addrs[0]), "$ADMIN", kit.Port(addrs[1]), "$BACKEND", kit.Port(server), "$SERVICE", kit.Port(s.service.GRPC),
		"$RATE_LIMITS", "["+strings.Join(limits, ", ")+"]", "$HEADERS", "["+strings.Join(headers, ", ")+"]",
		"$DENY", fmt.Sprint(!settings.Service.FailOpen), "$TYPE", "type.googleapis.com/envoy.extensions",
	).Replace(policyFile("plain.yaml")))
	labtest.NewEnvoy(s.t, labtest.EnvoyConfig{Config: config, Admin: addrs[1]})
	return client{t: s.t, addr: addrs[0]}, config
}

func TestThePlainFormSharesBucketsWithTheGeneratedFilters(t *testing.T) {
	t.Parallel()
	s := start(t, file(
		"endpoint_id: ocr, match: {path_prefix: /ocr, methods: [POST], hosts: [a.test]}, cost: {header: x-pages}, "+perTenant+daily(9),
		"endpoint_id: user, match: {path: '/users/{id}', query: {format: pdf}}, per: {id: {path_param: id}, h: host}, "+daily(9),
		"endpoint_id: keys, match: {path: /keys}, per: {k: {query: key}, s: {cookie: sid}}, "+daily(9),
		"endpoint_id: address, match: {path: /address}, "+perAddress+daily(9),
		"endpoint_id: cors, match: {path: /cors}, "+perTenant+daily(9),
	))
	plain, config := s.contour()
	for _, r := range [][]string{
		{"POST a.test/ocr/x", acme},
		{"A.test:80/users/007?format=%70df"},
		{"/keys?a=b&key=s%20cret", "cookie: a=b; sid=c"},
		{"/address", from + "2001:db8::1"},
	} {
		s.want("200 8", r[0], r[1:]...)
		plain.want("200 7", r[0], r[1:]...)
	}
	last := plain.want("200 2, 429", "POST a.test//x/../%6fcr", acme, "x-pages: 5")
	if got := last.header.Get("X-Ratelimit-Limit"); strings.Count(got, ";w=") != 1 {
		t.Errorf("x-ratelimit-limit is %q, want one limit", got)
	}
	plain.want("200", "a.test/ocr", acme)
	plain.want("429", "OPTIONS /cors")
	plain.want("200", "OPTIONS /cors", "access-control-request-method: PUT")
	s.shows(allIsWell)
	if out, stderr, err := s.run("lint", "--strict", config); err != nil {
		t.Errorf("lint: %v\n%s%s", err, out, stderr)
	}
}

func TestARepeatedHeaderGetsNoNewBucketInThePlainForm(t *testing.T) {
	t.Parallel()
	s := startAlone(t, file("endpoint_id: all, per: {tenant: {header: x-tenant, if_missing: skip}}, "+daily(1)))
	plain, _ := s.contour()
	backendGets := func(r reply, want string) {
		t.Helper()
		if got := r.header.Get("X-Tenants"); got != want {
			t.Errorf("the backend got the tenants %s, want %s", got, want)
		}
	}
	plain.want("200 0, 429", "/", acme)
	plain.want("429", "/", acme, other)
	plain.want("429", "/", "x-tenant:", acme)
	backendGets(plain.want("200 0", "/", other, acme), `["other"]`)
	backendGets(plain.want("200 0", "/", "x-tenant: a, b"), `["a, b"]`)
	backendGets(plain.want("200", "/"), "[]")
}

func TestWhatThePlainFormCannotEnforceIsReported(t *testing.T) {
	t.Parallel()
	const (
		ocr     = "endpoint_id: ocr, match: {path: /ocr}, "
		running = "running: {limit: 1, for_at_most: 1h}"
		secret  = "?token=s3cret"
	)
	s := start(t, file(ocr+daily(2)))
	plain, config := s.contour()
	s.reload(file("endpoint_id: ocr, match: {path: /v2/ocr}, " + daily(3)))
	plain.want("200 2", "/v2/ocr"+secret)
	s.shows(allIsWell)

	s.reload(file(
		ocr+running,
		"endpoint_id: scan, match: {path: /scan}, fail_mode: fail_open, "+running,
		"endpoint_id: keyed, match: {path: /keyed}, fail_mode: fail_open, per: {k: {header: x-key, if_missing: skip}}, "+daily(2),
		"endpoint_id: login, match: {path: /login}, before_auth: true, "+daily(2),
		"endpoint_id: chat, match: {path: /chat}, cost: {response_status: [401]}, "+daily(2),
		"endpoint_id: token, match: {path: /token}, per: {k: {query: token}, l: {query: lacking}}, "+daily(2),
	))
	for _, path := range []string{"/ocr", "/login"} {
		plain.want("500", path+secret)
	}
	plain.want("200 1, 200 0, 429", "/chat"+secret)
	plain.want("200, 200, 429", "/keyed"+secret)
	plain.await("429", "/scan")
	plain.await("200", "/scan") // No slot stays taken for an hour.
	plain.want("429", "/token"+secret)
	s.shows("cannot enforce all policies", "makes no call at the end of a request", "does not send header x-key",
		"has no filter before authentication", "change the policy")
	labtest.Eventually(t, "an error in the log", func() bool { return len(s.service.Lines(map[string]any{"state": "cannot_enforce"})) > 0 })
	s.awaitMetric(`ratelimit_proxies\{domain="mesh",state="cannot_enforce"\} [1-9]`)
	if out, _, err := s.run("lint", config); err == nil || strings.Count(out, "is not enforced") != 5 {
		t.Errorf("lint: %v, want five policies that are not enforced:\n%s", err, out)
	}

	keys := strings.Join(s.redis.Client().Keys(t.Context(), "*").Val(), " ")
	if strings.Contains(keys, "scan") {
		t.Errorf("Redis has a slot: %s", keys)
	}
	kit.WantNotLogged(t, s.service.Process, "s3cret")
	for name, text := range map[string]string{
		"Redis": keys, "/": s.admin("/"), "/state": s.admin("/state"), "/metrics": s.admin("/metrics"),
	} {
		if strings.Contains(text, "s3cret") {
			t.Errorf("%s has the query:\n%s", name, text)
		}
	}
}

func TestOutagesInThePlainForm(t *testing.T) {
	t.Parallel()
	const (
		open   = "endpoint_id: search, match: {path: /search}, fail_mode: fail_open, sliding_window: {limit: 2, window: 1d}"
		closed = "endpoint_id: ocr, match: {path: /ocr}, sliding_window: {limit: 2, window: 1d}"
	)
	// Attempts to reconnect count as failures, so the breaker could open between two requests, and change the reason.
	s := setup{serve: []string{"--breaker-failures=1000000"}}.start(t, file(open))
	allowing, config := s.contour("--local-limit", "100")
	if out, _, _ := s.run("lint", config); !strings.Contains(out, "no-fallback") {
		t.Errorf("lint does not miss the local limit:\n%s", out)
	}
	s.reload(file(open, closed))
	denying, _ := s.contour()
	allowing.want("200 1", "/ocr")
	s.shows("follows older policies while the service is down")
	if out, _, _ := s.run("lint", config); !strings.Contains(out, "policy ocr fails closed") {
		t.Errorf("lint does not compare the fail modes:\n%s", out)
	}

	s.redis.Kill()
	denying.want("500", "/ocr")
	if r := allowing.want("429", "/ocr"); r.header.Get("X-Ratelimit-Decision") != "FAIL_CLOSED" {
		t.Errorf("the reason is %q", r.header.Get("X-Ratelimit-Decision"))
	}
	denying.want("200, 200, 429", "/search")
	denying.want("200", "/")

	s.killService()
	for _, path := range []string{"/ocr", "/search", "/"} {
		denying.want("500", path)
		allowing.want("200", path)
	}
}
