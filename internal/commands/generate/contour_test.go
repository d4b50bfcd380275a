package generate_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

// contourFor returns the output, followed by the warnings or the error.
func contourFor(t *testing.T, c generate.Contour, policies ...string) string {
	t.Helper()
	g, err := generate.New(domainOf(t, policies...), generate.Config{})
	if err != nil {
		t.Fatal(err)
	}
	out, err := g.Contour(c)
	if err != nil {
		return "error: " + err.Error()
	}
	return out + strings.Join(append(g.Mistakes, g.Warnings...), "\n")
}

func TestContour_FailsOpenOnlyWithAMeter(t *testing.T) {
	const (
		open   = hourly + "match: {}"
		closed = "fixed_window: {limit: 1, window: 1h}, fail_mode: fail_closed, match: {path: /a}"
	)
	for _, c := range []struct {
		localLimit     uint32
		policies, want []string
	}{
		{0, []string{open, closed}, []string{"failOpen: false", `on_error, value: "deny"`, "p.yaml:4: p1 fails closed", "every request"}},
		{0, []string{open}, []string{"failOpen: false", "pass --local-limit"}},
		{7, []string{open, closed + ", shadow: true"}, []string{"failOpen: true", `on_error, value: "allow"`, `"requests": 7`}},
		{7, []string{open, closed}, []string{"error: p.yaml:4: p1 fails closed"}},
		{7, []string{open, "descriptor: [{key: a}], always: deny"}, []string{"error: p.yaml:4: p1 fails closed"}},
		{0, []string{closed + ", shadow: true"}, []string{"failOpen: true"}},
	} {
		got := contourFor(t, generate.Contour{LocalLimit: c.localLimit}, c.policies...)
		for _, want := range c.want {
			if !strings.Contains(got, want) {
				t.Errorf("%q with the local limit %d: no %q in\n%s", c.policies, c.localLimit, want, got)
			}
		}
	}
}

func TestContour_NamesEachPolicyThatItCannotEnforce(t *testing.T) {
	const (
		open    = ". It fails open"
		noEnd   = "makes no call at the end of a request"
		running = "running: {limit: 1, for_at_most: 1s}"
	)
	for fields, why := range map[string]string{
		"match: {}, " + running:                    noEnd + open,
		"cost: {response_header: a, estimate: 2}":  noEnd + ". Each request costs 2,",
		"cost: {response_status: [401]}":           noEnd + ". Each request costs 1,",
		"cost: {refund_header: a}":                 noEnd + ". A cost that is not sent counts as 1, and nothing is refunded",
		"per: {k: {jwt_claim: sub}}":               "does not send jwt_claim sub" + open,
		"per: {k: {jwt_claim: sub, shared: true}}": "does not send jwt_claim sub. No override",
		"match: {claims: {role: a}}":               "does not send jwt_claim role. An alternative",
		"except: {claims: {role: a}}":              "does not send jwt_claim role. It also applies",
		"per: {k: {metadata: 'a:b'}}":              "does not send metadata a:b" + open,
		"per: {k: mtls_identity}":                  "does not send mtls_identity" + open,
		"match: {}, before_auth: true":             "has no filter before authentication" + open,
	} {
		want := "p.yaml:3: p0 is not enforced, because Contour " + why
		if got := contourFor(t, generate.Contour{}, hourly+fields); !strings.Contains(got, want) {
			t.Errorf("%s: no %q in\n%s", fields, want, got)
		}
	}
	got := contourFor(t, generate.Contour{HasNoAuth: true},
		hourly+"before_auth: true, match: {hosts: [a], path: '/{id}', methods: [PUT], query: {a: b}, headers: {c: d}}, "+
			"per: {a: client_address, b: {cookie: b}, c: host, d: {path_param: id}, e: {header: x_e}}, cost: {header: n}",
		hourly+"per: {k: host}", hourly+"descriptor: [{key: endpoint_id, value: p1}, {key: k, value: a}], "+running)
	if strings.Count(got, "is not enforced") != 1 || !strings.Contains(got, "p.yaml:5: p2 is not enforced") {
		t.Errorf("only p2 cannot be enforced:\n%s", got)
	}
	if strings.Contains(got, "%REQ(x_e)%") || !strings.Contains(got, "repeats the header x_e") {
		t.Errorf("Contour would not start with x_e in its headers policy:\n%s", got)
	}
}
