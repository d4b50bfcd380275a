package policy_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func parseRoute(fields string) (*policy.Route, error) {
	set, err := policy.Parse("p.yaml", []byte("domain: d\npolicies:\n"+
		"- {endpoint_id: e, token_bucket: {rate: 1/s}, fail_mode: fail_closed, "+fields+"}"))
	if err != nil {
		return nil, err
	}
	return set.Domain("d").Policies()[0].Route, nil
}

func TestInvalidRoutesAreRejected(t *testing.T) {
	for _, c := range []struct{ fields, want string }{
		{"match: {}, descriptor: [{key: a}]", "alternative to descriptor"},
		{"match: /ocr", "path_prefix: /ocr"},
		{"match: {prefix: /a}", "prefix"},
		{"match: {path: /a, path_prefix: /a}", "keep one"},
		{"match: {path: a}", "a path like /ocr"},
		{"match: {path: /a/*}", "without wildcards"},
		{`match: {path: "/a?b"}`, "or a query"},
		{"match: {path: /a%2Fb}", "Percent-encode only"},
		{`match: {path: '/a"\'}`, "a path like /ocr"},
		{"match: {path: /" + strings.Repeat("a", 5000) + "}", "want at most"},
		{`match: {hosts: ["a.test:80"]}`, "without scheme and port"},
		{"match: {hosts: [a.*.test]}", "a hostname"},
		{"match: {hosts: []}", "hosts"},
		{"match: {methods: [GET|PUT]}", "a method like POST"},
		{"match: {headers: {Host: a}}", "use hosts"},
		{`match: {headers: {":path": a}}`, "a name of letters"},
		{`match: {headers: {a: "b\n"}}`, "control characters"},
		{"per: {endpoint_id: client_address}", "none that is called endpoint_id"},
		{"per: {a b: client_address}", "a name of letters"},
		{"per: {a: address}", "client_address or mtls_identity"},
		{"per: {a: {if_missing: skip}}", "needs a source"},
		{"per: {a: {client_address: false}}", "needs a source"},
		{"per: {a: {header: a, jwt_claim: b}}", "one source"},
		{"per: {a: {header: Host}}", "match.hosts"},
		{"per: {a: {header: }}", "header"},
		{"per: {a: }", "per"},
		{"per: {a: {header: a, if_missing: allow}}", "share"},
		{"per: {a: {jwt_claim: sub}}, before_auth: true", "known only after authentication"},
		{"descriptor: [{key: a}], before_auth: true", "the position of your filter"},
		{"cost: {header: a, response_header: b}", "one source"},
		{"cost: {response_header: a)%}", "a name of letters"},
		{"cost: {response_metadata: tokens}", "namespace:key"},
		{"cost: {response_header: a, refund_header: b}", "charged before the response"},
		{"cost: {refund_header: a}, running: {limit: 1, for_at_most: 1s}", "ignored beside running"},
		{"cost: {header: a}, charge: after_response", "belong together"},
		{"cost: {response_header: a}, charge: always", "belong together"},
	} {
		_, err := parseRoute(c.fields)
		if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), "p.yaml:3") {
			t.Errorf("%.80s: got %v, want an error in line 3 with %q", c.fields, err, c.want)
		}
	}
}

func TestMatchHasOneSpelling(t *testing.T) {
	for _, c := range []struct{ match, want string }{
		{"path_prefix: /", "all requests"},
		{"path_prefix: /a//b/../c/", "/a/c/**"},
		{"methods: [post, GET, get]", "GET,HEAD,POST"},
		{`hosts: [B.test., b.test, x.a.test, "*.a.test", "*.y.a.test"]`, "*.a.test,b.test"},
		{"headers: {X-Plan: Free}", `x-plan="Free"`},
	} {
		if r, err := parseRoute("match: {" + c.match + "}"); err != nil || r.String() != c.want {
			t.Errorf("%s: got %v, %v, want %s", c.match, r, err, c.want)
		}
	}
}

func TestNormalizeIsIdempotent(t *testing.T) {
	r := policy.Route{Keys: []policy.Key{{Source: policy.FromClientAddress, IfMissing: policy.MissingShare}}}
	for value, want := range map[string]string{
		"192.0.2.1:80": "192.0.2.1", "[::ffff:192.0.2.1]:0": "192.0.2.1", "2001:db8::1": "2001:db8::/64",
		"[fe80::1%eth0]:80": "fe80::/64", "/run/socket": "/run/socket", "": policy.MissingValue, "\xff": `"\xff"`,
	} {
		descriptor := []policy.Entry{{}, {Value: value}}
		for range 2 {
			if missing := r.Normalize(descriptor); missing != nil || descriptor[1].Value != want {
				t.Errorf("%q: got %q and the missing key %v, want %q", value, descriptor[1].Value, missing, want)
			}
		}
	}
}
