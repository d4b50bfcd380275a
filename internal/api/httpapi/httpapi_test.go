package httpapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	identity = "secret-tenant"
	policies = `domain: mesh
policies:
  - {endpoint_id: api, descriptor: [{key: api}], fixed_window: {limit: 5, window: 1h}, fail_mode: fail_closed}
  - {endpoint_id: open, descriptor: [{key: open}], fixed_window: {limit: 1, window: 1h}, fail_mode: fail_open}
  - endpoint_id: chat
    descriptor: [{key: chat}]
    limits:
      - {name: tokens, fixed_window: {limit: 100, window: 1d}}
      - {name: calls, fixed_window: {limit: 10, window: 1h}, counts: requests}
    running: {limit: 1, for_at_most: 10min}
    charge: after_response
    fail_mode: fail_closed
`
)

// fixture is a Handler with a store that can hang.
type fixture struct {
	*Handler
	t      *testing.T
	memory failure.Store
	hangs  bool
	header http.Header
	// charges has all that the store was asked.
	charges []limit.Charge
}

func (f *fixture) Submit(c *failure.Call) {
	f.charges = append(f.charges, c.Charges...)
	if !f.hangs {
		f.memory.Submit(c)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func run(t *testing.T, test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, memory: must(memstore.New(memstore.Config{})), header: http.Header{}}
		set := must(policy.Parse("mesh.yaml", []byte(policies)))
		guard := must(failure.NewGuard(f, nil, emergency.New(), failure.GuardConfig{}))
		f.Handler = must(New(Config{
			Policies:  func() *policy.Set { return set },
			Evaluator: evaluator.Evaluator{Executor: guard, Unmatched: func(string, bool, []policy.Entry) {}},
			Usage:     usage.Reader{Store: f, Timeout: failure.DefaultBudget, Throttle: usage.NewThrottle(1)},
			Invalid:   func(error) {},
			Panicked:  func(value any, stack []byte) { t.Errorf("%v\n%s", value, stack) },
		}))
		test(f)
	})
}

// body returns a request with one descriptor, which has these further fields.
func body(key string, fields ...string) string {
	fields = append(fields, fmt.Sprintf(`"entries":[{"key":%q,"value":%q}]`, key, identity))
	return `{"domain":"mesh","descriptors":[{` + strings.Join(fields, ",") + `}]}`
}

func withSlot(id int64, sent string) string { return fmt.Sprintf(`{"slot_id":%d,%s`, id, sent[1:]) }

// use replaces the policies by those of a YAML list. More has further fields of the file.
func (f *fixture) use(list string, more ...string) {
	set := must(policy.Parse("mesh.yaml", fmt.Appendf(nil, "domain: mesh\npolicies: [%s]\n%s", list, strings.Join(more, "\n"))))
	f.cfg.Policies = func() *policy.Set { return set }
}

func (f *fixture) send(operation, sent string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(f.t.Context(), http.MethodPost, "/v1/"+operation, strings.NewReader(sent))
	r.Header = f.header
	got := httptest.NewRecorder()
	f.ServeHTTP(got, r)
	return got
}

// post expects a status and parts of the body. Every response must fit openapi.yaml and have no identity.
func (f *fixture) post(operation, sent string, code int, parts ...string) *httptest.ResponseRecorder {
	f.t.Helper()
	got := f.send(operation, sent)
	ok := got.Code == code && !strings.Contains(got.Body.String(), identity)
	for _, part := range parts {
		ok = ok && strings.Contains(got.Body.String(), part)
	}
	if !ok {
		f.t.Errorf("%s %.200s: %d %s, want %d with %s", operation, sent, got.Code, got.Body, code, parts)
	}
	if err := conforms("/v1/"+operation, sent, got); err != nil {
		f.t.Errorf("%s, %d contradicts openapi.yaml: %v", operation, got.Code, err)
	}
	return got
}

func (f *fixture) acquire() int64 {
	f.t.Helper()
	var v verdict
	if err := json.Unmarshal(f.post("check", body("chat"), 200).Body.Bytes(), &v); err != nil {
		f.t.Fatal(err)
	}
	return v.SlotID
}

func TestCheck_ChargesAndUsageDoesNot(t *testing.T) {
	run(t, func(f *fixture) {
		f.post("usage", body("api"), 200, `"limit":5,"remaining":5`)
		f.post("check", body("api"), 200, `{"name":"api","limit":5,"remaining":4,"reset_seconds":3600}`)
		f.post("check", body("api", `"cost":4`), 200, `"remaining":0`)
		if got := f.post("check", body("api"), 429, "RATE_LIMITED").Header().Get("Retry-After"); got != "3600" {
			f.t.Errorf("Retry-After is %q, want 3600", got)
		}
		f.post("refund", body("api", `"cost":2`), 204)
		f.post("usage", body("api"), 200, `"remaining":2,"debt":0,"reset_seconds":3600`)
		f.post("usage", body("api", `"limit":"100/h"`), 200, `"limit":100,"remaining":97`)
		f.post("usage", body("api", `"limit":"0/h"`), 200, `"always":"deny"`)
		f.post("check", body("other"), 200)
		f.post("usage", body("other"), 200, `"policies":[]`)
		f.post("check", body("other", `"limit":"7/month"`), 200)
		f.post("usage", body("other", `"limit":"7/30d"`), 200, `"limit":7,"remaining":6`)
		f.cfg.Evaluator.Shadow = true
		f.post("check", body("api", `"cost":3`), 200, `"shadow_decision":"RATE_LIMITED"`)
		f.post("usage", body("api"), 200, `"shadow":true`)
	})
}

func TestReport_IsNoRequestAndReleasesOnlyWithASlotID(t *testing.T) {
	run(t, func(f *fixture) {
		slot := f.acquire()
		f.post("report", body("chat", `"cost":1`), 204)
		f.post("check", body("chat"), 429)
		f.post("usage", body("chat"), 200, `:100,"remaining":99,`, `:10,"remaining":9,`, `:1,"remaining":0,`)
		f.post("release", withSlot(slot, body("chat")), 204)
		f.post("report", withSlot(f.acquire(), body("chat", `"cost":120`)), 204)
		f.post("usage", body("chat"), 200, `"debt":21,`, `:10,"remaining":8,`, `:1,"remaining":1,`)
	})
}

// with returns a request whose descriptors have these entries, each with a cost of 3.
func with(entries ...string) string {
	var descriptors []string
	for _, entry := range entries {
		key, value, _ := strings.Cut(entry, "=")
		descriptors = append(descriptors, fmt.Sprintf(`{"cost":3,"entries":[{"key":%q,"value":%q}]}`, key, value))
	}
	return `{"domain":"mesh","descriptors":[` + strings.Join(descriptors, ",") + "]}"
}

func TestACallThatReachesNoPolicy_SaysSo(t *testing.T) {
	run(t, func(f *fixture) {
		slot := f.acquire()
		for _, c := range []struct {
			operation, sent string
			code            int
			skipped         string
		}{
			{"report", with("chta=a"), 200, "0"},
			{"report", strings.Replace(with("chat=a"), "mesh", "Mesh", 1), 200, "0"},
			{"refund", with("pai=a", "opne=a"), 200, "0,1"},
			{"release", withSlot(slot, with("chta=a")), 200, "0"},
			{"release", withSlot(slot, with("api=a")), 200, "0"},
			{"report", with("chat=a"), 204, ""},
			{"report", with("chta=a", "chat=a"), 204, "0"},
			{"refund", with("api=a", "opne=a"), 204, "1"},
			{"release", withSlot(slot, with("api=a", "chat=a")), 204, "0"},
		} {
			got := f.post(c.operation, c.sent, c.code)
			if skipped := got.Header().Get("Skipped-Descriptors"); skipped != c.skipped {
				f.t.Errorf("%s %s skips %q, want %q", c.operation, c.sent, skipped, c.skipped)
			}
		}
		f.use(`{endpoint_id: optional, per: {k: {header: k, if_missing: skip}}, ` + hourly + `}`)
		f.post("refund", strings.Replace(with("k="), `[{"key"`, `[{"key":"endpoint_id","value":"optional"},{"key"`, 1), 204)
	})
}

func TestReportAndRefund_TakeTheDescriptorOfAnAllowlist(t *testing.T) {
	run(t, func(f *fixture) {
		f.use(`{endpoint_id: address, descriptor: [{key: ip}], running: {limit: 5, for_at_most: 1h}, `+hourly+`},
			{endpoint_id: chat, descriptor: [{key: tenant}], charge: after_response, `+hourly+`}`,
			"overrides: [{when: {ip: 10.0.0.0/8}, always: admit}]")
		for _, step := range []struct{ operation, address, left string }{
			{"report", "10.0.0.1", "100"}, {"report", "192.0.2.1", "97"}, {"refund", "10.0.0.1", "97"}, {"refund", "192.0.2.1", "100"},
		} {
			f.charges = nil
			f.post(step.operation, with("ip="+step.address, "tenant=acme"), 204)
			if slices.ContainsFunc(f.charges, func(c limit.Charge) bool { return c.Endpoint.ID == "address" }) {
				f.t.Errorf("%+v has reached the limit of the address", step)
			}
			f.post("usage", with("tenant=acme"), 200, `"remaining":`+step.left+",")
		}
		f.post("report", with("ip=10.0.0.1"), 204)
		f.post("report", with("ip=192.0.2.1", "tenant_id=acme"), 400, "after_response")
	})
}

func TestOperations_WhileTheStoreHangs(t *testing.T) {
	run(t, func(f *fixture) {
		slot := f.acquire()
		f.hangs = true
		start := time.Now()
		if f.post("usage", body("chat"), 503); time.Since(start) != failure.DefaultBudget {
			f.t.Errorf("reading three limits took %v, want one Redis timeout", time.Since(start))
		}
		f.post("usage", body("open"), 503)
		f.post("check", body("open"), 200, `"degraded":true`) // The fallback limiter still had its only token.
		f.post("check", body("open"), 429, "EMERGENCY_LOCAL_LIMIT")
		f.post("check", body("api"), 503, "FAIL_CLOSED")
		f.post("refund", body("api", `"cost":1`), 503)
		f.post("report", body("chat", `"cost":5`), 202)
		f.post("release", withSlot(slot, body("chat")), 202)
	})
}

func TestRejectedRequests_ChargeNothing(t *testing.T) {
	run(t, func(f *fixture) {
		for _, sent := range []string{
			"", "null", "[]", `{"domain":"mesh"}`, body("api") + "{}", body(""), body("api", `"`+identity+`":1`),
			body("api", `"cost":-1`), body("api", `"cost":"`+identity+`"`), body("api", `"limit":"`+identity+`"`),
			body("api", `"limit":"1/ms"`), body("api", `"limit":"1/0s"`), body("api", `"limit":"1/2y"`),
			body("chat", `"cost":2`), withSlot(900_000_002, body("api")), strings.Replace(body("api"), "-", "\xff", 1),
			strings.Replace(body("api"), `"`+identity+`"`, "null", 1),
		} {
			f.post("check", sent, 400)
		}
		f.post("check", `{"domain":"mesh","descriptors":[{}`+strings.Repeat(",{}", maxDescriptors)+"]}", 400, "to 32")
		f.post("check", body("api")+strings.Repeat(" ", maxBody), 413)
		f.post("report", body("api", `"cost":2`), 400, "after_response")
		f.post("report", body("chat"), 400, "cost")
		f.post("refund", body("chat", `"cost":2`), 400, "concurrency")
		f.post("refund", body("api"), 400, "cost")
		f.post("release", body("chat"), 400, "slot_id")
		f.post("release", withSlot(3, body("api")), 400, "slot_id")
		f.header.Set("Origin", "https://example.com")
		f.post("check", body("api"), 403)
		clear(f.header)
		f.post("usage", body("api"), 200, `"remaining":5`)
		f.cfg.Policies = func() *policy.Set { return nil }
		f.post("check", body("api"), 503)
	})
}
