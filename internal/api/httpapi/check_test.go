package httpapi

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

const hourly = "fixed_window: {limit: 100, window: 1h}, fail_mode: fail_closed"

// checkURL checks a GET request that has these further fields.
func (f *fixture) checkURL(url string, code int, fields ...string) (v verdict) {
	f.t.Helper()
	fields = append(fields, fmt.Sprintf(`"method":"GET","url":%q`, url))
	got := f.post("check", `{"domain":"mesh","request":{`+strings.Join(fields, ",")+"}}", code)
	if err := json.Unmarshal(got.Body.Bytes(), &v); err != nil {
		f.t.Fatal(err)
	}
	return v
}

func TestCheck_WithoutAnAddressFollowsIfMissing(t *testing.T) {
	run(t, func(f *fixture) {
		const caller = `"client_address":"192.0.2.1"` // the RemoteAddr of httptest.NewRequest
		use := func(choice string) {
			f.use(`{endpoint_id: ` + choice + `, per: {client: {client_address: true, if_missing: ` + choice + `}},
				fixed_window: {limit: 1, window: 1h}, fail_mode: fail_closed}`)
		}
		use("skip")
		f.checkURL("/", 200, caller)
		f.checkURL("/", 429, caller)
		f.checkURL("/", 200, `"headers":{"x-forwarded-for":"192.0.2.1"}`)

		use("share")
		f.checkURL("/", 200, caller)
		f.checkURL("/", 200)
		f.checkURL("/", 429)

		use("deny")
		invalid := 0
		f.cfg.Invalid = func(error) { invalid++ }
		if v := f.checkURL("/", 429); v.Cause != "invalid_request" || !strings.Contains(v.Detail, "has no client_address") || invalid != 1 {
			f.t.Errorf("got %+v, counted %d times", v, invalid)
		}
		f.cfg.Evaluator.Shadow = true
		f.checkURL("/", 200)
	})
}

func TestCheck_FindsTheHostAndTheMethodHoweverTheyAreWritten(t *testing.T) {
	run(t, func(f *fixture) {
		f.use(`{endpoint_id: api, match: {hosts: [api.example.com], methods: [GET]}, always: deny}`)
		f.checkURL("/", 200, `"headers":{"host":["other","other"]}`)
		f.checkURL("/", 429, `"headers":{":authority":"api.example.com"}`)
		f.post("check", `{"domain":"mesh","request":{"method":"GET ","url":"http://api.example.com/"}}`, 429)
		if v := f.checkURL("/", 429, `"headers":{"host":["other","api.example.com"]}`); v.Cause != "invalid_request" {
			f.t.Errorf("with two hosts: %+v", v)
		}
	})
}

func TestCheck_ProtectsALogin(t *testing.T) {
	run(t, func(f *fixture) {
		f.use(`{endpoint_id: login, match: {path: /login}, before_auth: true, per: {client: client_address},
			cost: {response_status: [401], estimate: 1}, sliding_window: {limit: 2, window: 10min}, block_for: 1h,
			response: {headers: false, body: '{"error": "locked"}'}, fail_mode: fail_closed}`)
		const client = `"client_address":"2001:db8::1"`
		for _, status := range []string{"200", "200", "200", "401", "401"} {
			v := f.checkURL("/login", 200, client)
			if len(v.Response.Headers) > 0 || v.Descriptors[0].Limit != nil {
				f.t.Errorf("the numbers show: %+v", v)
			}
			f.finish(v.Receipt, 204, `"status":`+status)
		}
		want := reply{Status: 429, Body: `{"error": "locked"}`, Headers: map[string]string{
			"content-type": "application/json", "retry-after": "3600", "x-ratelimit-decision": "RATE_LIMITED",
		}}
		v := f.checkURL("/login", 429, client)
		if diff := cmp.Diff(want, v.Response); diff != "" || v.Receipt != "" || v.Descriptors[0].Limit != nil {
			f.t.Errorf("%+v (-want +got):\n%s", v, diff)
		}
		time.Sleep(59 * time.Minute)
		f.checkURL("/login", 429, client)
		time.Sleep(time.Minute)
		f.checkURL("/login", 200, client)
	})
}

func TestCheck_OfDescriptorsTellsTheResponseToo(t *testing.T) {
	run(t, func(f *fixture) {
		f.use(`{endpoint_id: api, descriptor: [{key: api}], response: {body: Slow down.}, ` + hourly + `}`)
		f.post("check", body("api", `"cost":100`), 200, `"x-ratelimit-remaining":"0"`)
		f.post("check", body("api"), 429, `"body":"Slow down."`, `"content-type":"text/plain`)
	})
}
