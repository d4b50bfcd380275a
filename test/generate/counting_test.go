package generate_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/standin"
)

const (
	acme      = "x-tenant: acme"
	other     = "x-tenant: other"
	from      = "x-forwarded-for: "
	webSocket = "connection: upgrade\r\nupgrade: websocket"
)

func TestKeysAndCosts(t *testing.T) {
	t.Parallel()
	s := start(t, policyFile("keys.yaml"))
	for name, test := range map[string]func(*stack){
		"headers": headerKeys, "claims": claimKeys, "addresses": addressKeys, "costs": costHeaders, "shadow": shadowMode,
	} {
		t.Run(name, func(t *testing.T) {
			s := *s
			s.t, s.edge.t = t, t
			test(&s)
		})
	}
}

func headerKeys(s *stack) {
	for _, path := range []string{"/deny", "/share", "/skip"} {
		for _, tenant := range []string{"acme", "other", "\xff", "\xfe", hostile} {
			s.want("200 9, 200 8", path, "x-tenant: "+tenant)
		}
	}
	s.want("429", "/deny")
	s.want("429", "/deny", "x-tenant:")
	s.want("200 9", "/share")
	s.want("200 8", "/share", "x-tenant:")
	s.want("200", "/skip")

	s.want("200 49", "/deny", "x-tenant: large")
	s.want("429", "/deny", "x-tenant: blocked")

	s.want("101 7", "/deny", acme, webSocket)
	s.edge.want("101 6", "/deny", acme, webSocket)
}

func claimKeys(s *stack) {
	for _, value := range []any{"acme", hostile, 0, -1, 12345671, 12345672, 1 << 52, 1<<52 + 1} {
		s.want("200 9, 200 8", "/claim", s.bearer("org", value))
	}
	s.want("200 7", "/claim", s.bearer("org", "12345671"))
	s.edge.want("200 7", "/claim", s.bearer("org", "acme"))
	s.edge.want("101 6", "/claim", s.bearer("org", "acme"), webSocket)
	s.want("200 9", "/claim-hostile", s.bearer(hostile, "acme"))
	for _, value := range []any{"", nil, true, []string{"a"}, map[string]int{"a": 1}, 1 << 53, 1e30, -1e300} {
		s.want("429", "/claim", s.bearer("org", value))
	}
	s.want("429", "/claim", "org: acme", acme)
	s.want("429", "/claim", s.bearer("sub", "acme"))
	s.want("429", "/CLAIM", s.bearer("org", "acme")) // No JWT rule matches, so nothing is verified.
	s.issuer = must(standin.OpenIssuer(s.t.TempDir()))
	s.want("429", "/claim", s.bearer("org", "forged"))
}

func addressKeys(s *stack) {
	s.want("200 9", "/address", from+"2001:db8:0:1::1")
	s.want("200 8", "/address", from+"2001:DB8:0:1:ffff::2")
	s.want("200 9", "/address", from+"2001:db8:0:2::1")
	s.want("200 9", "/address", from+"192.0.2.1")
	s.want("200 8", "/address", from+"::ffff:192.0.2.1")
	s.want("200 9", "/address", from+"::ffff:192.0.2.2")
	s.want("200 7", "/address", from+"192.0.2.3, 192.0.2.1")
	s.want("200 9, 200 8", "/address")
	s.edge.want("200 7", "/address", from+"192.0.2.4", "x-ratelimit-own-client: 192.0.2.4")
}

func costHeaders(s *stack) {
	s.want("200 99", "/cost")
	s.want("200 98", "/cost", "x-pages: 0")
	s.want("200 90", "/cost", "x-pages: 08")
	s.want("200 80", "/cost", "x-pages:  010 ")
	s.want("429", "/cost", "x-pages: 1", "x-pages: 5")
	for _, pages := range []string{
		"", "+5", "-5", "5.0", "1e1", "0x10", "1_0", "5 pages", "５", "5\xff", "NaN", "81", "950000000", "1000000001",
		"4294967297", strings.Repeat("9", 400),
	} {
		s.want("429", "/cost", "x-pages: "+pages)
	}
	s.want("200 0", "/cost", "x-pages: 80")
}

func shadowMode(s *stack) {
	s.want("200, 200, 200", "/shadow", acme)
	s.want("200", "/shadow")
	if !regexp.MustCompile(`ratelimit_shadow_denials_total\{.*"shadow".*\} 2\n`).MatchString(s.admin("/metrics")) {
		s.t.Error("the metrics do not have two shadow denials")
	}
}

func TestTheMTLSIdentityIsTheURIOrTheDNSNameOrTheSubject(t *testing.T) {
	t.Parallel()
	uri := func(name string) []*url.URL { return []*url.URL{{Scheme: "spiffe", Host: "mesh", Path: name}} }
	certificate := func(subject string, uris []*url.URL, names ...string) tls.Certificate {
		return selfSigned(&x509.Certificate{Subject: pkix.Name{CommonName: subject}, URIs: uris, DNSNames: names})
	}
	callers := []tls.Certificate{
		certificate("1", uri("/a"), "a.test"), certificate("2", uri("/a")), certificate("3", uri("/b"), "a.test"),
		certificate("4", nil, "a.test"), certificate("5", nil, "a.test"), certificate("6", nil), certificate("7", nil),
	}
	s := setup{trusted: callers}.start(t, policyFile("keys.yaml"))
	for i, want := range []string{"200 9", "200 8", "200 9", "200 9", "200 8", "200 9, 200 8", "200 9"} {
		s.edge.presenting(callers[i]).want(want, "/mtls")
	}
	forged := []string{"x-forwarded-client-cert: URI=spiffe://mesh/a", "x-ratelimit-own-part: identity"}
	s.edge.presenting().want("429", "/mtls", forged...)
	s.want("429", "/mtls", forged...)
}

// In the next three tests, the route rewrites the host and the path, and removes x-tenant.

func TestReleasesReachTheirBucket(t *testing.T) {
	t.Parallel()
	s := start(t, policyFile("releases.yaml"))
	for tenant, path := range map[string]string{"acme": "running", "\xff": "running", "one": "refined"} {
		request, header := "api.test/rewritten/"+path, "x-tenant: "+tenant
		held := s.want("200", request, header, "x-hold: yes")
		s.want("429, 429", request, header)
		held.Close()
		s.await("200", request, header) // after the client has left
		s.await("200", request, header) // after a complete response
	}
	for _, c := range []client{s.client, s.edge} {
		held := c.want("101", "/socket", webSocket, from+"2001:db8::1")
		c.want("429", "/socket", webSocket, from+"2001:db8::2")
		held.Close()
		c.await("101", "/socket", webSocket, from+"2001:db8::2")
	}
}

func TestUsageInMetadataReachesItsBucket(t *testing.T) {
	t.Parallel()
	s := start(t, policyFile("metadata.yaml"))
	s.want("200 5000000", "api.test/rewritten/usage", acme, "x-used: 1234567")
	s.await("200 3765433", "api.test/rewritten/usage", acme)
	s.want("200 5000000", "api.test/rewritten/usage", other)
}

func TestUsageAndRefundsInHeadersReachTheirBucket(t *testing.T) {
	t.Parallel()
	s := start(t, policyFile("headers.yaml"))
	const usage, refund = "api.test/rewritten/usage", "api.test/rewritten/refund"
	s.want("200 10", usage, acme, "x-used: 1")
	s.await("200 9", usage, acme)
	s.want("200 9", usage, acme, "x-used: 20")
	s.await("429", usage, acme)
	s.want("200 10", usage, other)

	s.want("200 2", refund, acme, "x-pages: 8", "x-used: 5")
	s.await("200 7", refund, acme, "x-pages: 0")
}
