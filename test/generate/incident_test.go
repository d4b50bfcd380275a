package generate_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// These tests change nothing in Envoy after it has started.

const apiKeys = `- name: keys
  typed_config:
    "@type": $TYPE.filters.http.api_key_auth.v3.ApiKeyAuth
    key_sources: [{header: x-api-key}]
    credentials: [{key: right, client: acme}]
    forwarding: {header: x-tenant}`

func TestIncident_AReloadDeniesAUserAgent(t *testing.T) {
	t.Parallel()
	const api, bot = "endpoint_id: api, match: {path: /api}, ", "user-agent: EvilBot/2.1 (secret)"
	s := start(t, file(api+daily(9)))
	s.want("200", "/", bot)
	s.reload(file(api+daily(9), "endpoint_id: bot, match: {headers: {user-agent: {wildcard: 'EvilBot*'}}}, always: deny"))
	s.want("429", "/", bot)
	s.want("429", "/", bot+"\xff")
	s.want("200", "/", "user-agent: curl")
	s.want("200", "/")
	s.awaitProxies("mesh", "cannot_enforce", 0)
	kit.WantNotLogged(t, s.service.Process, "secret")
	if all := s.admin("/state") + s.admin("/metrics"); strings.Contains(all, "secret") {
		t.Errorf("the user agent was recorded:\n%s", all)
	}
}

func TestIncident_ADeniedAddressLearnsNothingFromItsGuesses(t *testing.T) {
	t.Parallel()
	const attacker, right, wrong = "x-forwarded-for: 203.0.113.9", "x-api-key: right", "x-api-key: wrong"
	policies := file("endpoint_id: api, match: {path: /api}, " + perTenant + daily(9) + failOpen)
	for _, send := range []string{"all", "matching"} {
		s := setup{filters: apiKeys, flags: []string{"--deny-before-auth", "--send", send}}.start(t, policies)
		s.want("200 8", "/api", attacker, right)
		s.want("401", "/api", attacker, wrong)
		s.reload(policies + "\noverrides: [{when: {client_address: 203.0.113.0/24}, always: deny}]")
		s.want("429", "/api", attacker, right)
		s.want("429", "//api", attacker, wrong)
		s.want("200 7", "/api", right)
		s.awaitProxies("mesh", "current", 1)
		if _, said, err := s.run("lint", "--strict", kit.TempFile(t, "envoy.yaml", s.config)); err != nil {
			t.Errorf("lint: %v\n%s", err, said)
		}
		_, said, _ := s.run("generate", "envoy", "--service", "a:1", "--into", kit.TempFile(t, "envoy.yaml", s.config))
		if !strings.Contains(said, "no longer applies denylists") {
			t.Errorf("generating without the flag only says:\n%s", said)
		}
		s.killService()
		s.want("200", "/api", right)
	}
}

func TestIncident_TheToolsSayWhatAReloadCannotDo(t *testing.T) {
	t.Parallel()
	s := setup{filters: apiKeys}.start(t, file("endpoint_id: api, before_auth: false, "+perAddress+daily(9)))
	s.reload(file("endpoint_id: spam, match: {headers: {referer: spam}}, always: deny") +
		"\noverrides: [{when: {client_address: 203.0.113.9}, always: deny}]")
	config := kit.TempFile(t, "envoy.yaml", s.config)
	for command, want := range map[string]string{
		"explain GET / --client-address 203.0.113.9": "--deny-before-auth",
		"lint " + config: "--deny-before-auth",
		"generate envoy --service a:1 --into " + config: "--deny-before-auth",
		"explain --json GET / -H referer:spam":          "does not send header referer",
		"check --json":                                  "does not send header referer",
	} {
		if out, said, _ := s.run(strings.Fields(command)...); !strings.Contains(out+said, want) {
			t.Errorf("%s does not say %q:\n%.2000s%s", command, want, out, said)
		}
	}
}

func TestEnvoysRuntimeSwitchesLeaveTheLimitsOn(t *testing.T) {
	t.Parallel()
	s, at := startAlone(t, file("endpoint_id: all, match: {}, "+daily(1))), kit.Addresses(t, 2)
	base := kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(backend))) + `layered_runtime:
  layers: [{name: switches, static_layer: {ratelimit: {http_filter_enabled: 0, http_filter_enforcing: 0}}}]
`
	kit.Envoy(t, at[0], kit.Generate(t, kit.Binary(t), s.policies, s.service.GRPC, base))
	client{t: t, addr: at[1]}.want("200 0, 429", "/")
}
