package generate_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// teamsInOutage returns a client of an Envoy whose service is down. It has three teams, which limit something.
func teamsInOutage(t *testing.T, flags ...string) client {
	t.Helper()
	if testing.Short() {
		t.Skip("needs Envoy")
	}
	dir, at := t.TempDir(), kit.Addresses(t, 3)
	kit.Write(t, filepath.Join(dir, "platform.yaml"), `domain: mesh
teams:
- {directory: hosts, match: {hosts: ["*.a.test"]}, if_invalid: deny}
- {directory: pay, match: {path_prefix: /api/pay}, if_invalid: deny}
- {directory: open, match: {path_prefix: /open}, if_invalid: deny}`)
	const closed = ", sliding_window: {limit: 9, window: 1h}, fail_mode: fail_closed}\n"
	hosts := "policies:\n"
	for i := range 51 {
		hosts += fmt.Sprintf("- {endpoint_id: hosts.c%d, match: {hosts: [c%[1]d.a.test], path_prefix: /p%[1]d}", i) + closed
	}
	kit.Write(t, filepath.Join(dir, "hosts/p.yaml"), hosts)
	kit.Write(t, filepath.Join(dir, "pay/p.yaml"), "policies:\n- {endpoint_id: pay.new, match: {path_prefix: /api/pay/v1/cards/new}"+closed)
	kit.Write(t, filepath.Join(dir, "open/p.yaml"),
		"policies: [{endpoint_id: open.all, match: {}, sliding_window: {limit: 1, window: 1d}, fail_mode: fail_open}]")
	base := kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(backend)))
	kit.Envoy(t, at[0], kit.Generate(t, kit.Binary(t), dir, at[2], base, flags...))
	return client{t: t, addr: at[1]}
}

func TestOutageRulesOfATeamStayInsideItsMatch(t *testing.T) {
	t.Parallel()
	for _, flags := range [][]string{nil, {"--send", "matching"}, {"--send", "matching", "--skip-team", "open"}} {
		c := teamsInOutage(t, flags...)
		for _, ofAnother := range []string{
			"/api/projects/group%2Fname", "/shop/cart;jsessionid=1", "/cart;jsessionid=1", "//about", "/t1/f/a%2520b",
			"/t1/compare/v1..fix%2Fa", "/api/search/a%2Fb", "/api/payroll;a", "/p1/a%2Fb", "/opening%2Fa",
		} {
			c.want("200, 200", "b.test"+ofAnother)
		}
		for _, own := range []string{
			"/api/pay/v1/cards/new", "//api//pay/v1/cards/new", "/api;a/pay;b/v1/cards/new", "/api%2Fpay/v1/cards/new",
			"/api/%70ay/v1/cards/new", "/api/p%2561y/v1/cards/new", "/./api/pay/v1/cards/new", "/API/pay/v1/cards/%6Eew",
			"/x/../api/pay/v1/cards/new", "/x%252f%252e.%2fapi/pay/v1/cards/new", "/x/%25%32%65./api/pay/v1/cards/new",
			"c1.a.test/p1", "c1.a.test//p1", "c1.a.test/p1;a/b", "c1.a.test/x/../p1",
		} {
			c.want("503", own)
		}
		if len(flags) <= 2 {
			c.want("200, 429", "/open")
			c.want("429", "/open;a/b")
		}
	}
}
