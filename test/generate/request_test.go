package generate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// file returns a policy file with policies that have these fields, and fail closed unless they say otherwise.
func file(policies ...string) string {
	text := "domain: mesh\npolicies:\n"
	for _, fields := range policies {
		if !strings.Contains(fields, "fail_mode") && !strings.Contains(fields, "always") {
			fields += ", fail_mode: fail_closed"
		}
		text += "- {" + fields + "}\n"
	}
	return text
}

func daily(limit int) string { return fmt.Sprintf("sliding_window: {limit: %d, window: 1d}", limit) }

const (
	perTenant  = "per: {tenant: {header: x-tenant}}, "
	perAddress = "per: {client: client_address}, "
)

func TestAnEditHoldsWithoutGeneratingAgain(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: ocr, match: {path_prefix: /ocr}, "+perTenant+daily(2)))
	s.want("200 1", "/ocr", acme)

	s.reload(file(
		"endpoint_id: ocr, match: {path_prefix: /v2/ocr, methods: [POST]}, "+perTenant+daily(2),
		"endpoint_id: host, match: {hosts: [new.test]}, "+perAddress+daily(1)+", fail_mode: fail_open",
		"endpoint_id: slow, match: {path: /slow}, running: {limit: 1, for_at_most: 1h}"))
	s.want("200, 200, 200", "/ocr", acme)
	s.want("200", "/v2/ocr", acme)
	s.want("200 0, 429", "POST /v2/ocr", acme)
	s.want("200 0, 429", "new.test/")
	held := s.want("200", "/slow", "x-hold: yes")
	s.want("429", "/slow")
	held.Close()
	s.await("200", "/slow")

	s.redis.Kill() // The guards of this proxy know none of these paths.
	s.wantUnavailable("POST /v2/ocr", other)
	s.want("200", "/ocr", acme)
}

func TestOnlyAKeyThatIsNotSentFollowsTheFailMode(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: first, match: {path: /first}, "+daily(9)))
	const open = ", fail_mode: fail_open"
	s.reload(file(
		"endpoint_id: key, match: {path: /key}, per: {tenant: {header: x-tenant, if_missing: skip}}, "+daily(9),
		"endpoint_id: condition, match: {path: /condition, headers: {x-plan: free}}, "+daily(9),
		"endpoint_id: usage, match: {path: /usage}, cost: {response_header: x-used}, "+daily(9),
		"endpoint_id: open, match: {path: /open}, "+perTenant+daily(2)+open,
		"endpoint_id: open.usage, match: {path: /open/usage}, cost: {response_header: x-used}, "+daily(2)+open,
		"endpoint_id: rate, match: {path: /rate}, fallback_rate_per_process: 1/h, "+perTenant+daily(2)+open,
		"endpoint_id: probes, match: {headers: {x-probe: a}}, always: admit, replaces: [key]",
		"endpoint_id: bots, match: {headers: {x-bot: a}}, always: deny"))
	s.wantUnavailable("/key", acme, "x-probe: a")
	s.want("200", "/condition", "x-plan: free")
	s.want("200 8", "/usage")
	s.want("200, 200, 429", "/open", acme)
	s.want("200", "/open", acme, from+"192.0.2.1")
	s.want("200 1, 200 0, 429", "/open/usage")
	s.want("200, 200, 429", "/rate", acme)
	s.want("200", "/rate", acme, from+"192.0.2.1")
	s.want("200", "/")
}

func TestBeforeAuthCountsWhatAuthenticationRejects(t *testing.T) {
	t.Parallel()
	s := start(t, file(
		"endpoint_id: login, match: {path_prefix: /private}, before_auth: true, "+perAddress+daily(3),
		"endpoint_id: user, match: {path_prefix: /private}, per: {user: {jwt_claim: sub, if_missing: deny}}, "+daily(5)+", fail_mode: fail_open",
		"endpoint_id: office, match: {path: /private/office}, before_auth: true, always: admit, replaces: [login, user]"))
	s.want("401, 401, 401, 429", "/private", "authorization: Bearer a.b.c")

	ann := s.bearer("sub", "ann")
	for i, want := range []string{"200 2, 200 1, 200 0", "200 1, 200 0, 429"} { // The address is tighter, and then the user.
		last := s.want(want, "/private", ann, fmt.Sprint(from, "192.0.2.", i), "x-ratelimit-remaining: 4999")
		name := []string{`3, 3;w=86400;name="login"`, `5, 5;w=86400;name="user"`}[i]
		if h := last.header; len(h.Values("X-Ratelimit-Remaining")) != 1 || len(h.Values("X-Ratelimit-Reset")) != 1 || fmt.Sprint(h.Values("X-Ratelimit-Limit")) != "["+name+"]" {
			t.Errorf("got the headers %v, want one set with %s", h, name)
		}
	}
	s.want("200, 200", "/private/office", ann)

	s.redis.Kill()
	s.wantUnavailable("/private", from+"192.0.2.9")
	s.killService()
	s.wantUnavailable("/private", from+"192.0.2.9")
	s.want("401", "/private/office")
	s.want("200", "/uncovered")
}

func TestAReceiptOutlivesItsPolicyAndKeepsItsOverrides(t *testing.T) {
	t.Parallel()
	const slow = "endpoint_id: slow, match: {path: /slow}, " + perTenant + "running: {limit: 1, for_at_most: 1h}"
	chat := "endpoint_id: chat, match: {path: /chat}, cost: {response_header: x-used}, " + perAddress + daily(100)
	const override = "overrides: [{policy: chat, when: {client: '2001:db8::1'}, limits: {chat: 120000}}]"
	s := start(t, file(slow, chat)+override)

	s.want("200 120000", "/chat", from+"2001:db8::1", "x-used: 50000")
	s.await("200 70000", "/chat", from+"2001:db8::1")

	held := s.want("200", "/slow", acme, "x-hold: yes")
	s.reload(file(chat))
	held.Close()
	s.awaitMetric(`ratelimit_decisions_total{.*endpoint_id="\(override\)".*} 1`)
	s.reload(file(slow))
	s.want("200", "/slow", acme)
}

func TestAReportOf0Or1IsNoRequest(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: chat, cost: {response_header: x-used}, limits: [{name: requests, counts: requests, "+daily(4)+"}, {"+daily(3)+"}]"))
	s.want("200 3", "/", "x-used: 0")
	s.want("200 2", "/", "x-used: 1")
	s.awaitMetric(`ratelimit_policy_tokens_total{.*} 1`)
	s.want("200 1, 200 0, 429", "/", "x-used: 0")
}

func TestAPreflightIsNotDeniedForItsMissingKey(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: api, "+perTenant+daily(1), "endpoint_id: all, "+perAddress+daily(3)))
	s.want("200 2, 200 1, 200 0, 429", "OPTIONS /", "origin: https://app.test", "access-control-request-method: POST")
	s.want("429", "OPTIONS /", from+"192.0.2.1")
	s.want("429", "/", from+"192.0.2.1", "origin: https://app.test", "access-control-request-method: POST")
}

func TestARepeatedKeyHeaderGivesNoNewBucket(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: api, "+perTenant+daily(2))+"overrides: [{when: {tenant: vip}, always: admit}]")
	s.want("200 1", "/", acme, acme)
	s.want("200 0", "/", acme)
	s.want("429", "/", acme, "x-tenant: 1")
	s.want("429", "/", "x-tenant: 2", acme)
	s.want("429", "/", "x-tenant: 3", acme, "x-tenant: 4")
	s.want("429", "/", "x-tenant: vip", acme)
	s.want("200 1", "/", "x-tenant: CN=a,O=shop") // One value with a comma is one key.
	s.want("200 1", "/", "x-tenant: CN=b,O=shop")
}

func TestListsHoldOnEveryRoute(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: login, match: {path: /login}, "+perAddress+daily(1), "endpoint_id: api, match: {path: /api}, "+perTenant+daily(1))+`overrides:
- {when: {client: 203.0.113.0/24}, always: deny}
- {when: {tenant: abuser}, always: deny}
- {when: {client: 198.51.100.0/24}, always: admit}
- {when: {tenant: vip}, always: admit}`)
	for _, path := range []string{"/login", "/api", "/uncovered"} {
		s.want("429", path, acme, from+"203.0.113.9")
		s.want("429", path, "x-tenant: abuser")
		s.want("200, 200", path, acme, from+"198.51.100.9")
	}
	s.want("200, 200", "/api", "x-tenant: vip")
	s.want("200 0, 429", "/login", "x-tenant: vip") // A header that this route does not verify exempts no request.
}

func TestGRPCClientsGetResourceExhaustedOverALimit(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: open, match: {path_prefix: /a.Open}, "+daily(1)+", fail_mode: fail_open", "endpoint_id: closed, match: {path_prefix: /a.Closed}, "+daily(1)))
	want := func(path string, statuses ...string) {
		t.Helper()
		for _, want := range statuses {
			if got := s.grpcStatus(path); got != want {
				t.Errorf("%s: grpc-status %q, want %q", path, got, want)
			}
		}
	}
	want("/a.Open/Get", "", "8")
	s.killService()
	want("/a.Open/Get", "", "8")
	want("/a.Closed/Get", "14")
}

func TestAnInternalRedirectIsChargedOnce(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: all, match: {path_prefix: /a}, "+daily(2)+", fail_mode: fail_open",
		"endpoint_id: chat, match: {path_prefix: /chat}, cost: {response_header: x-used}, "+daily(100)))
	s.want("200, 200, 429", "/a/moved")
	s.send("/chat/moved", "x-used: 30")
	s.await("200 70", "/chat")
	s.killService()
	s.want("200, 200, 429", "/a/moved")
}

func TestAnEarlierFilterDefeatsNoPolicy(t *testing.T) {
	t.Parallel()
	s := setup{filters: `
- name: lua
  typed_config:
    "@type": $TYPE.filters.http.lua.v3.Lua
    default_source_code:
      inline_string: |
        function envoy_on_request(h)
          h:headers():replace(":path", "/elsewhere")
          h:headers():replace(":method", "PUT")
          h:headers():remove("x-tenant")
          h:headers():remove("x-plan")
          h:headers():remove("x-probe")
        end`}.start(t, file(
		"endpoint_id: key, match: {path: /key, methods: [GET]}, per: {tenant: {header: x-tenant, if_missing: skip}}, "+daily(2)+", fail_mode: fail_open",
		"endpoint_id: plan, match: {path: /plan, headers: {x-plan: free}}, "+daily(1),
		"endpoint_id: probes, match: {headers: {x-probe: a}}, always: admit, replaces: [key, plan]"))
	s.want("200 1, 200 0, 429", "/key", acme, "x-probe: a") // A removed header exempts no request.
	s.want("200 1", "/key", other)
	s.want("200 0, 429", "/plan", "x-plan: free")
	s.killService()
	s.want("200, 200, 429", "/key", acme, "x-probe: a")
	s.wantUnavailable("/plan", "x-plan: free")
	s.want("200", "/plan")
}

func TestForgedPrivateHeadersHaveNoEffect(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: ocr, match: {path: /ocr}, "+daily(1)))
	forged := []string{
		"x-ratelimit-own-path: /", "x-ratelimit-own-late: decided", "x-ratelimit-own-early: decided", "x-ratelimit-own-redirects: 1",
		"x-envoy-original-path: /",
	}
	s.want("200 0, 429", "/ocr", forged...)
	s.killService()
	s.wantUnavailable("/ocr", forged...)
}

func TestPathsAndValuesReachNeitherTheLogNorTheAdminPort(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: api, match: {path_prefix: /api}, "+perTenant+daily(1)))
	s.want("200 0, 429", "secret.test/api/secret?secret", "x-tenant: secret")
	s.want("429", "/api/secret")
	s.want("200", "/secret")
	kit.WantNotLogged(t, s.service.Process, "secret")
	if text := s.admin("/state") + s.admin("/metrics") + s.admin("/"); strings.Contains(text, "secret") {
		t.Errorf("the request shows in:\n%s", text)
	}
}
