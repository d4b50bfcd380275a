//go:build controlplane

package contour_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const (
	twice = ", sliding_window: {limit: 2, window: 1d}, fail_mode: "

	failOpen = `domain: mesh
policies:
- {endpoint_id: search, match: {path: /search, hosts: [shop.example]}, per: {client: client_address}` + twice + `fail_open}
`
	bothModes = failOpen + `- endpoint_id: ocr
  match: {path_prefix: /ocr, methods: [GET]}
  per: {tenant: {header: x-tenant, if_missing: skip}}
  sliding_window: {limit: 2, window: 1d}
  response: {body: slow down}
  fail_mode: fail_closed
`
	isClean = "0 warn, 0 fail"
)

func TestContour(t *testing.T) {
	c := startCluster(t)
	t.Run("Limits", c.limits)
	t.Run("PolicyChanges", c.policyChanges)
	t.Run("BeforeAuth", c.beforeAuth)
	t.Run("Released", c.released)
	t.Run("FailOpen", c.failOpen) // It changes the HTTPProxies.
}

func (s *stack) wantLint(text string) {
	s.t.Helper()
	if got := s.lint(); !strings.Contains(got, text) {
		s.t.Errorf("lint does not say %q:\n%s", text, got)
	}
}

func (c *cluster) limits(t *testing.T) {
	s := c.startService(t, bothModes)
	s.startProxy(s.generate())
	s.wantLint(isClean)
	if got := s.lint(); strings.Contains(got, "circuit-breakers") {
		s.t.Errorf("the circuit breakers of the ExtensionService have not reached Envoy:\n%s", got)
	}

	s.want("200 1", plainURL+"/ocr?a=b", "acme")
	if body := s.want("200 0, 429", secureURL+"//x/../ocr/y", "acme"); body != "slow down" {
		t.Errorf("the body of the 429 is %q", body)
	}
	s.want("429", plainURL+"/ocr", "", "acme")
	for _, r := range []struct {
		path, reply, backendGets string
		tenants                  []string
	}{
		{"/ocr", "200 1", `["other"]`, []string{"other", "acme"}},
		{"/ocr/hidden", "200 0", "[]", []string{"other"}},
		{"/ocr", "200", "[]", nil},
	} {
		if got := s.want(r.reply, plainURL+r.path, r.tenants...); got != r.backendGets {
			t.Errorf("of the tenants %q for %s, the backend got %s, want %s", r.tenants, r.path, got, r.backendGets)
		}
	}
	s.want("200 1, 200 0, 429", plainURL+"/search")
	s.want("200", secureURL+"/search")

	s.redis.Kill()
	s.want("500", plainURL+"/ocr", "new")
	s.want("200, 200, 429", plainURL+"/search")
	s.want("200", plainURL)

	kit.Check(t, s.service.Kill())
	for _, path := range []string{"/ocr", "/search", "/"} {
		s.want("500", plainURL+path, "new")
	}
}

func (c *cluster) policyChanges(t *testing.T) {
	s := c.startService(t, failOpen)
	s.startProxy(s.generate())
	s.reload(failOpen+"- {endpoint_id: files, match: {path: '/files/{id}'}, per: {id: {path_param: id}}"+twice+"fail_closed}\n", "files")
	s.want("200 1, 200 0, 429", plainURL+"/files/7")

	s.reload(bothModes+"- {endpoint_id: scan, match: {path: /scan}, running: {limit: 1, for_at_most: 1h}, fail_mode: fail_closed}\n", "scan")
	s.want("500", plainURL+"/ocr", "acme")
	s.want("500", plainURL+"/scan")
	s.awaitPage("/state", "does not send header x-tenant")
	s.awaitPage("/", "makes no call at the end of a request")
	s.awaitPage("/metrics", `ratelimit_proxies{domain="mesh",state="cannot_enforce"} 1`)
	s.wantLint("policy ocr is not enforced: the proxy does not send header x-tenant")

	s.startContour(s.generate("--despite-mistakes")) // Contour cannot enforce scan.
	s.await("200 1", plainURL+"/ocr", "acme")

	s.startContour("") // Uninstall.
	kit.Check(t, s.service.Kill())
	s.await("200", plainURL+"/scan")
}

// beforeAuth shows why --no-auth is not the default.
func (c *cluster) beforeAuth(t *testing.T) {
	s := c.startService(t, failOpen+"- {endpoint_id: login, match: {path: /login}, before_auth: true"+twice+"fail_closed}\n")
	s.startProxy(s.generate("--no-auth"))
	s.want("401, 401, 401", secureURL+"/login")
	s.want("200 1, 200 0, 429", plainURL+"/login")
	s.wantLint("it says before_auth, but envoy.filters.http.jwt_authn is in front")
}

func (c *cluster) released(t *testing.T) {
	s := c.startService(t, `domain: mesh
policies:
- {endpoint_id: address, descriptor: [{key: remote_address}], sliding_window: {limit: 100000, window: 1d}, fail_mode: fail_open}
- {endpoint_id: tenant, descriptor: [{key: tenant}]`+twice+"fail_closed}\n")
	s.startProxy(kit.Read(t, "../../../deploy/contour/contour.yaml"))
	s.want("200 1, 200 0, 429", plainURL, "acme")
	s.redis.Kill()
	s.want("500", plainURL, "other")
	s.want("200", plainURL)
}

func (c *cluster) failOpen(t *testing.T) {
	s := c.startService(t, failOpen)
	config := s.generate("--local-limit", "1")
	s.startProxy(config)
	s.want("200 1, 200 0, 429", plainURL+"/search")
	s.wantLint("no-fallback")

	kit.Check(t, s.service.Kill())
	s.want("200, 200, 200", plainURL+"/search")
	patch := regexp.MustCompile(`kubectl patch httpproxy NAME --type merge --patch '(.*)'`).FindStringSubmatch(config)
	if patch == nil {
		t.Fatalf("the output has no command for the local limit:\n%s", config)
	}
	for name, url := range map[string]string{"shop": plainURL, "secure": secureURL} {
		c.kubectl(t, "patch", "httpproxy", name, "--type", "merge", "--patch", patch[1])
		s.await("429", url)
		s.await("200", url)
	}
	s.wantLint(isClean)
}
