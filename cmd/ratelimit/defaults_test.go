package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"go.yaml.in/yaml/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestServe_CountsAllSpellingsOfASchemeTogether(t *testing.T) {
	t.Parallel()
	f := deskWithRedis(t, `{domain: shop, policies: [
		{endpoint_id: api, match: {path: /api}, per: {token: {header: authorization}}, `+onePerDay+`},
		{endpoint_id: keyed, match: {path: /keyed}, per: {token: {header: x-key}}, `+onePerDay+`},
		{endpoint_id: any, match: {path: /any}, per: {user: {header: proxy-authorization, ignore_case: true}}, `+onePerDay+`},
		{endpoint_id: some, match: {path: /some, headers: {authorization: [{wildcard: "token *"}, Bearer x]}},
			except: {headers: {authorization: token monitor}}, `+onePerDay+`}],
		overrides: [{when: {token: bearer stolen}, always: deny}, {policy: api, when: {token: "TOKEN  paid"}, limits: {api: 3}},
			{policy: any, when: {user: "BASIC  Staff"}, always: admit}]}`)
	as := func(credentials string) string { return fmt.Sprintf(`"authorization": %q`, credentials) }
	for _, scheme := range []string{"Bearer", "ApiKey", "Custom"} {
		f.mustPass(1, 1, "/api", as(scheme+" a"))
		for _, other := range []string{strings.ToLower(scheme) + " ", strings.ToUpper(scheme) + " ", scheme + "  ", scheme + "\t"} {
			f.mustPass(0, 1, "/api", as(other+"a"))
		}
		f.mustPass(1, 1, "/api", as(scheme+" A"))
	}
	f.mustPass(1, 1, "/api", as("bare"))
	f.mustPass(1, 1, "/api", as("Bare"))
	f.mustPass(1, 1, "/keyed", `"x-key": "bearer a"`)
	f.mustPass(1, 1, "/keyed", `"x-key": "Bearer a"`)

	f.mustPass(0, 1, "/api", as("bearer stolen"))
	f.mustPass(0, 1, "/elsewhere", as("BEARER   stolen"))
	f.mustPass(3, 4, "/api", as("token paid"))
	f.mustPass(2, 2, "/any", `"proxy-authorization": "basic   staff"`)

	f.mustPass(1, 1, "/some", as("token a"))
	f.mustPass(0, 1, "/some", as("TOKEN b"))
	f.mustPass(0, 1, "/some", as("bearer  x"))
	f.mustPass(0, 1, "/some", as("Token monitor"))
	f.mustPass(1, 1, "/some", as("token monitor"))
	f.mustPass(1, 1, "/some", as("Bearer y"))

	f.says(`token="bEARER  a"`, "is denied by api")
	explain := func(value string) string {
		return ratelimit(t, "explain", "--policies", f.dir, "endpoint_id=api", "token="+value).out
	}
	if got := explain("BEARER stolen"); !strings.Contains(got, "always deny") {
		t.Errorf("explain misses the denylist:\n%s", got)
	}
	kit.Write(t, filepath.Join(f.dir, "more.yaml"), `{domain: shop, policies: [
		{endpoint_id: one, descriptor: [{key: endpoint_id, value: api}, {key: token, value: bearer b}], always: deny}]}`)
	if got := ratelimit(t, "check", f.dir); !strings.Contains(got.out+got.errOut, "write Bearer and one space") {
		t.Errorf("check is silent about a descriptor that no request has:\n%s%s", got.out, got.errOut)
	}
	// The usual spelling has the bucket that it had when each spelling had its own.
	if got := explain("Bearer a"); !strings.Contains(got, "rl:v1:{o19IeEs4cnfqjyOgrMaSsw}:api:1") {
		t.Errorf("Bearer a has another bucket:\n%s", got)
	}
}

func TestImport_FailsClosedWithoutAFlag(t *testing.T) {
	dir := t.TempDir()
	overlay, theirs := filepath.Join(dir, "overlay.yaml"), filepath.Join(dir, "theirs.yaml")
	kit.Write(t, overlay, "[{fail_mode: fail_closed}]")
	kit.Write(t, theirs, `{domain: mesh, descriptors: [{key: endpoint_id, value: login, descriptors: [
		{key: tenant, rate_limit: {unit: day, requests_per_unit: 3}}]}]}`)
	t.Setenv("RATELIMIT_OVERLAY", overlay)
	imported := ratelimit(t, "import", theirs).out
	path := policyFile(t, imported)
	s := startServe(t, nil, "--policies", path, "--redis", "redis://"+deadAddress(t))
	conn := dial(t, s.GRPC, nil)
	if got, err := ask(t.Context(), conn, "login", "ann"); got.GetOverallCode() != ratelimitv3.RateLimitResponse_OVER_LIMIT {
		t.Fatalf("without Redis, the answer is %v, %v, want OVER_LIMIT", got, err)
	}

	kit.Write(t, path, strings.Replace(imported, "\ndeny: over_limit", "", 1))
	preview := ratelimit(t, "check", path, "--against", policyFile(t, imported)).out
	if !strings.Contains(preview, "over_limit -> not set") {
		t.Errorf("the preview misses the edit:\n%s", preview)
	}
	kit.Check(t, s.Signal(syscall.SIGHUP))
	s.awaitLog(t, map[string]any{"message": "policies reloaded", "outcome": "installed"})
	if got, err := ask(t.Context(), conn, "login", "ann"); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("without the field, the answer is %v, %v, want an error", got, err)
	}
}

func TestServe_TheFieldDenyTakesThePlaceOfTheFlag(t *testing.T) {
	t.Parallel()
	path := policyFile(t, mesh+"---\n{domain: mesh, deny: grpc_error, teams: [{directory: a, match: {}, if_invalid: skip}]}")
	s := startServe(t, nil, "--policies", path, "--redis", "redis://"+deadAddress(t), "--deny", "over_limit")
	if got, err := ask(t.Context(), dial(t, s.GRPC, nil), "pdftalk.ingest", "ann"); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("the answer is %v, %v, want an error", got, err)
	}
	got := ratelimit(t, "check", policyFile(t, mesh+"deny: over_limit\n---\n{domain: mesh, deny: grpc_error, policies: []}"))
	if got.code != exitFault || !strings.Contains(got.errOut, "deny is grpc_error, but over_limit at") {
		t.Errorf("two documents disagree: exit code %d, stderr %q", got.code, got.errOut)
	}
}

func TestExamples_KeepTheLimitOfEachClientWithoutRedis(t *testing.T) {
	t.Parallel()
	var chart struct{ Policies string }
	kit.Check(t, yaml.Unmarshal([]byte(kit.Read(t, "../../deploy/helm/ratelimit/values.yaml")), &chart))
	const described = `{"domain": "istio", "request": {"method": "GET", "url": "/", "client_address": "%s"}}`
	for policies, bodies := range map[string][]string{
		"../../deploy/istio/policies.yaml": {described},
		policyFile(t, chart.Policies): {
			described, `{"domain": "mesh", "descriptors": [{"entries": [{"key": "remote_address", "value": "%s"}]}]}`,
		},
	} {
		_, api := startAPI(t, "--policies", policies, "--redis", "redis://"+deadAddress(t))
		for _, body := range bodies {
			for i := range 250 {
				code, text := fetch(t, http.MethodPost, "http://"+api+"/v1/check", fmt.Sprintf(body, fmt.Sprint("10.0.0.", i)))
				if code != http.StatusOK || !strings.Contains(text, `"degraded":true`) {
					t.Fatalf("%s: the only request of client %d gets %d: %s", policies, i, code, text)
				}
			}
		}
	}
}

func TestHTTPAPI_RejectsADomainThatIsNotConfigured(t *testing.T) {
	t.Parallel()
	const described, entries = `"request": {"method": "GET", "url": "/"}`, `"entries": [{"key": "a", "value": "b"}]`
	path := policyFile(t, "{domain: shop, policies: []}")
	s, api := startAPI(t, "--policies", path)
	_, shadow := startAPI(t, "--policies", path, "--shadow")
	for _, operation := range []string{"check", "usage"} {
		answers := func(want int, api, domain, subject string) {
			t.Helper()
			code, text := fetch(t, http.MethodPost, "http://"+api+"/v1/"+operation, fmt.Sprintf(`{"domain": %q, %s}`, domain, subject))
			if code != want {
				t.Errorf("%s of %s in %s gets %d, want %d: %s", operation, subject, domain, code, want, text)
			}
		}
		for _, subject := range []string{described, `"descriptors": [{` + entries + `}]`} {
			answers(http.StatusBadRequest, api, "shpo", subject)
			answers(http.StatusOK, api, "shop", subject)
			answers(http.StatusOK, shadow, "shpo", subject)
		}
		answers(http.StatusOK, api, "shpo", `"descriptors": [{`+entries+`, "limit": "5/minute"}]`)
	}
	if _, page := s.get(t, "/"); !strings.Contains(page, "shpo") || !strings.Contains(page, "the HTTP API answers 400") {
		t.Errorf("the status page does not name the domain, or what its callers get:\n%s", page)
	}
}
