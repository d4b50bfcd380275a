//go:build slow

package generate_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// spyFilter tells in the response header x-saw which request headers it has seen, as a signer would sign them. Then it
// removes all that it does not know.
const spyFilter = `
- name: spy
  typed_config:
    "@type": $TYPE.filters.http.lua.v3.Lua
    default_source_code:
      inline_string: |
        function envoy_on_request(h)
          local names = {}
          for name in pairs(h:headers()) do table.insert(names, name) end
          table.sort(names)
          h:streamInfo():dynamicMetadata():set("spy", "saw", table.concat(names, " "))
          for _, name in ipairs(names) do
            if name:sub(1, 1) ~= ":" and name ~= "x-forwarded-proto" then h:headers():remove(name) end
          end
        end
        function envoy_on_response(h)
          h:headers():add("x-saw", h:streamInfo():dynamicMetadata():get("spy")["saw"])
        end`

func TestOtherFiltersSeeNoNotesAndCannotRemoveThem(t *testing.T) {
	t.Parallel()
	s := setup{filters: spyFilter}.start(t, file(
		"endpoint_id: early, match: {path: /early}, before_auth: true, "+perAddress+daily(9)+failOpen,
		"endpoint_id: token, match: {path: /token}, per: {k: {header: authorization}}, "+daily(1)+failOpen,
		"endpoint_id: closed, match: {path: /closed}, "+daily(9)))
	inEveryState(s, func(bool) {
		for _, path := range []string{"/early", "/token", "/uncovered"} {
			r := s.statuses("200", path, "authorization: Bearer a")
			const sent = ":authority :method :path :scheme authorization x-envoy-internal x-forwarded-for " +
				"x-forwarded-proto x-request-id"
			saw := strings.Replace(r.header.Get("X-Saw"), "x-envoy-external-address", "x-envoy-internal", 1)
			if saw != sent {
				s.t.Errorf("%s: another filter sees the headers\n%s, want\n%s", path, saw, sent)
			}
			if got := r.header.Get("X-Got"); strings.Contains(got, "Ratelimit") {
				s.t.Errorf("%s: the backend gets %s", path, got)
			}
		}
		s.statuses("429", "/token", "authorization: Bearer a")
		s.statuses("200", "/token", "authorization: Bearer b")
	})
	s.wantUnavailable("/closed")
}

func TestTheUsersCountersKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	s := setup{flags: []string{"--send", "matching"}}.start(t, file(
		"endpoint_id: open, match: {path: /open}, "+daily(1)+failOpen, "endpoint_id: closed, match: {path: /closed}, "+daily(9)))
	inEveryState(s, func(bool) {
		s.statuses("200 429", "/open")
		s.send("/closed")
	})
	stats := kit.Page(t, s.envoy, "/stats")
	ofUser := regexp.MustCompile(`(?m)^http\.\w+\.rbac\.\w+: [1-9].*`)
	if moved := ofUser.FindAllString(stats, -1); moved != nil {
		t.Errorf("these count what the user's own rbac filters do: %q", moved)
	}
	for _, want := range []string{"http.proxied.rbac.ratelimit.denied: 2", "cluster.backend.ratelimit.over_limit: 2"} {
		if !strings.Contains(stats, want+"\n") {
			t.Errorf("want %s in:\n%s", want, regexp.MustCompile(`(?m)^.*ratelimit.*: [1-9].*\n`).FindAllString(stats, -1))
		}
	}
}

func TestOrdinaryEscapesPassInAnOutage(t *testing.T) {
	t.Parallel()
	for _, send := range []string{"all", "matching"} {
		s := setup{flags: []string{"--send", send}}.start(t, file("endpoint_id: login, match: {path: /api/login}, "+daily(9)))
		s.killService()
		for path := range strings.FieldsSeq(`/api/users/ann%40example.com /api/events/10%3A30 /api/items/1%2C2
			/api/tags/c%2B%2B /api/files/a%281%29.pdf /%7Eann/ /sale/50%25-off /api/caf%C3%A9 /api/a%20b /api/logins
			/api/projects/group%2Fname /shop/cart;jsessionid=1 /proxy/https://example.com /api/users/1//posts`) {
			s.statuses("200", path)
		}
		for path := range strings.FieldsSeq(`/api/login /API/Login/ /api/%6Cogin /api//login /api/login;a /api%2Flogin
			/shop/../api/login /api/users/..%2Flogin`) {
			s.wantUnavailable(path)
		}
	}
}

// Envoy 1.36 joins the values of a repeated header before it tests them, and later versions test each.
func TestARepeatedHeaderOrAListExemptsFromNoPolicy(t *testing.T) {
	t.Parallel()
	s := start(t, file(
		"endpoint_id: except, match: {path: /except}, except: {headers: {x-plan: pro}}, "+daily(0)+failOpen,
		"endpoint_id: replaced, match: {path: /replaced}, "+daily(0)+failOpen,
		"endpoint_id: pro, match: {path: /replaced, headers: {x-plan: pro}}, always: admit, replaces: [replaced]",
		"endpoint_id: free, match: {path: /free, headers: {x-plan: free}}, "+daily(0)+failOpen))
	inEveryState(s, func(bool) {
		for _, path := range []string{"/except", "/replaced", "/free"} {
			s.statuses("200", path, "x-plan: pro")
			for _, pair := range [][2]string{{"free", "pro"}, {"pro", "free"}} {
				s.statuses("429", path, "x-plan: "+pair[0], "x-plan: "+pair[1])
				s.statuses("429", path, fmt.Sprintf("x-plan: %s,%s", pair[0], pair[1]))
				s.statuses("429", path, fmt.Sprintf("x-plan: %s, %s", pair[0], pair[1]))
			}
		}
	})
}
